"""Classic groups: consumer groups of Kafka clients, in which one member assigns the partitions.

    rebalance.py     Rebalancer: joins, syncs, heartbeats and timeouts of one group, without I/O
    manager.py       ClassicManager: runs the rebalancers on the leader, and replicates their outcome
    subscriptions.py reads the topics and partitions out of a consumer's metadata and assignment

A rebalance lives in the leader's memory. Only its outcome is replicated (machine/group/classic.py), before
any member gets its assignment. So after a failover the members continue in the same generation.
"""
