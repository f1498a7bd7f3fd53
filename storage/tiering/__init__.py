"""What tiered storage stores, for nodes, their child processes and restores. node/tiering has the rules.

bucket.py        the client of an S3-compatible bucket
stub.py          the small local file that replaces an uploaded one
download.py      downloads and verifies a piece, or opens an object that has no stub
manifest.py      the object in which a leader describes the cluster's folder
coverage.py      which offsets objects hold, and which are missing
"""
