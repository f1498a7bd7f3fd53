"""Clusters of real node processes on this machine, for the CLI, the fixtures, benchmarks and tests.

    cluster.py       ProcessCluster: configures nodes, starts and stops them together
    process.py       NodeProcess: one node, over any number of starts
    addresses.py     Addresses: where a node listens; finding free ports
    observer.py      ClusterObserver: polls the nodes' status, and waits until they agree
    authority.py     Authority: a development CA and the certificates that it signs

Nodes run as child processes and never outlive their parent. This package does not import the server.
"""
