"""Consumer groups and queues on a node. Their replicated state is in node/machine/group.

    coordinator.py   Coordinator: expires members and assigns partitions; no I/O
    assignors.py     the assignment strategies
    subscribers.py   which members subscribe to which topics
    expiry.py        which groups and producer names have been unused for too long
    manager.py       GroupManager: runs the coordinator on the leader and proposes its decisions
    session.py       a member's Join stream; member_partitions.py: its assignments and commits
    service.py       GroupService: the unary requests; requests.py validates them
    classic/         groups of Kafka consumers that assign the partitions themselves
    queue/           groups whose members get single jobs instead of partitions

The state machine validates every decision of the coordinator. Heartbeats are not replicated: after a failover
every member gets a full session timeout (*lease*), so none expires early.
"""
