"""`quorumlog debug`."""
