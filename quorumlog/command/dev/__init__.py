"""`quorumlog dev`: a background cluster for development; supervisor.py keeps it running."""
