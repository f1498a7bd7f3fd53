"""`quorumlog local`: smoke.py tests a cluster on this machine with the lines of a real file."""
