"""`quorumlog backup` and `quorumlog restore`."""
