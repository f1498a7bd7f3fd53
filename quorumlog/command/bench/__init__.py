"""`quorumlog bench`: clients.py generates load; load.py schedules it and computes the results."""
