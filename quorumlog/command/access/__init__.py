"""`quorumlog grant`, `role`, `access` and `whoami`: what clients may do."""
