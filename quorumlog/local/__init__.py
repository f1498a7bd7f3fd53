"""Clusters of real node processes on this machine, for the command, the fixtures, benchmarks and tests.

    cluster.py       ProcessCluster: configures nodes, starts and stops them together
    process.py       NodeProcess: one node, over any number of starts
    addresses.py     Addresses: where a node listens; finding free ports
    observer.py      ClusterObserver: asks the nodes for their status, and waits until they agree
    authority.py     Authority: a development authority and the certificates that it signs

A node is another process; nothing of it is imported here. No process outlives the one that started it.
"""
