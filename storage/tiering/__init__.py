"""What tiered storage stores, for nodes, their child processes and restores. node/tiering has the rules.

remote_file.py   an uploaded archive file's name and pieces
stub.py          the small local file that replaces an uploaded one
upload.py        uploads an archive file, in the same process as a rewrite
download.py      downloads and verifies a piece, or opens an object that has no stub
manifest.py      the object in which a leader describes the cluster's folder
coverage.py      which offsets objects hold, and which are missing
"""
