"""Peers: clusters of other systems on loopback, for the same work in the same run.

processes.py   a cluster's processes: start, kill, stop
etcd.py        etcd-server; etcd_client.py: its KV API over gRPC
nats.py        nats-server with a replicated stream; nats_client.py: nats-py
primaries.py   PostgreSQL with a synchronous standby, and Valkey Streams
"""
