"""pytest fixtures for programs that use quorumlog. They run the real log, not a mock.

They are installed with quorumlog, and pytest finds them without an import:

    quorumlog_embedded    an empty log inside the test's process; a new one for each test, in milliseconds
    quorumlog_cluster     three real node processes, started once per session. Each test has its own topics,
                          and may inject process, disk and network faults: the fixture undoes them afterwards
    quorumlog_kafka       one node process for Kafka clients; quorumlog_kafka_cluster: three, with the faults

    plugin.py       the fixtures
    base.py         Cluster: the clients, topics and waits of both back ends
    cluster.py      LocalCluster: node processes with fault injection
    compose.py      ComposeCluster: the same on containers, which containers.py controls
    lease.py        Lease: tells the containers of a killed run from those of a live one
    kafka.py        KafkaCluster: a LocalCluster with Kafka listeners
    relay.py        Relay: a TCP proxy that injects network faults between the nodes
    proxy.py        ClientProxy: a Relay between programs and the nodes
    disk.py         DiskFaults: the simulated faults of one node's disk
    node.py         the entry point of the node processes, which applies the disk faults

Without pytest, use `with LocalCluster(directory) as cluster`.
"""
