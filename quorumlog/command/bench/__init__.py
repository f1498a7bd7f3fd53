"""`quorumlog bench`: clients.py puts load on a cluster; load.py: its plan and figures (no I/O)."""
