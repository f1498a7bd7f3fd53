"""`quorumlog doctor`: evidence.py asks the nodes; checkup.py draws conclusions (no I/O)."""
