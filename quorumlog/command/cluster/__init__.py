"""`quorumlog cluster`: command.py shows the nodes; members.py and config.py change the cluster."""
