"""`quorumlog doctor`: evidence.py queries the nodes; checkup.py evaluates the checks (no I/O)."""
