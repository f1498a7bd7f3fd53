"""pytest fixtures for programs that use quorumlog. They run the real log, not a mock.

They are installed with quorumlog, and pytest finds them without an import:

    quorumlog_embedded    an empty log inside the test's process; a new one for each test, in milliseconds
    quorumlog_cluster     three real node processes, started once per session. Each test has its own topics,
                          and may kill, pause and cut off nodes: the fixture repairs them after the test
    quorumlog_kafka       one node process for Kafka clients; quorumlog_kafka_cluster: three, with the faults

    plugin.py       the fixtures
    cluster.py      LocalCluster: the processes and their faults
    kafka.py        KafkaCluster: a LocalCluster with Kafka listeners
    relay.py        Relay: the network between them

Without pytest: `with LocalCluster(directory) as cluster`. A fixture loads quorumlog when a test uses it.
"""
