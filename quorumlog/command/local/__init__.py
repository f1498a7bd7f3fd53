"""`quorumlog local`: smoke.py tests a cluster on this machine with the lines of input.py."""
