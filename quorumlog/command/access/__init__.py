"""`quorumlog grant`, `role`, `access` and `whoami`: access control."""
