"""`quorumlog certs`: the options; quorumlog.local.authority creates the certificates."""
