"""SimulatedCluster: a cluster for ordinary tests, with the methods of LocalCluster, in virtual time.

    cluster.py    the faults and the waits
    servers.py    nodes that the product assembles from their settings, with all background tasks
    runtime.py    the test's clocks, event loop and blocking calls

The network, the disks and the order of events are those of tests/explore/simulation, so a seed repeats a run,
and a busy machine changes nothing. While the cluster is open, `Client(cluster.servers)` and
`AsyncClient(cluster.servers)` reach it, and `time.sleep()` lets its time pass.

It has no sockets, and so neither gRPC nor the fast wire, TLS, HTTP or an object store. It has no threads
either: work that a test hands to `asyncio.to_thread()` runs on the test's loop, and a thread that the test
starts itself must not use the cluster.
"""
