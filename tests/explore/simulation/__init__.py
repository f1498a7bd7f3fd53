"""Deterministic simulation: whole clusters in one process, on one simulated clock, from one seed.

    seed -> Run        draws a mix of faults, rates, sizes and delays, and lets it go for some simulated time
              Cluster    events.py (time), network.py (TCP), node.py (processes, disks), api.py (calls)
              clients    producers that retry and change nodes, consumers           clients.py
              Kafka      transactional producers and their readers                  kafka.py
              Nemesis    what goes wrong, and when                                  nemesis.py
              History    writes, responses, applied entries, reads, checked at once  history.py
              Protocol   rules for each message, sync and install       protocol.py, observed_log.py
              TrueTime   delays and retention, whatever the wall clocks say     true_time.py

Real are: engine, replica and pysyncobj, transport and wire, journal and log, state machine and views, the
node's produce streams and reads, the client's core, routing table and cursor; all of the asyncio code runs on
a loop whose time is simulated (loop.py). Simulated are: clock, threads, disk (tests/support), TCP, gRPC.

A kill -9 ends a process between two steps or within an operation of its disk; a power loss also takes
unsynced bytes, page by page and sector by sector. TCP loses nothing within a connection: bytes that a
partition holds back arrive when it heals, unless an end has given the connection up by then. Threads are
pieces of work that take effect at one moment between hand-over and result.

At the end, all faults are healed. A write must then succeed within 10 s, all nodes must converge within 60 s,
and each must serve every acknowledged record that is within retention.

The seed also chooses features. From 10,000,000, every third run encrypts records and rotates keys (keys.py).
From 30,000,000, two in five `compact` runs flip bits in archive files (bit_rot.py). A fifth of all runs, and
every one from 40,000,000, has Kafka transactions. A seed means the same only with the same nodes, seconds and
mix, so a failure prints all of them.

`make simulate` runs many seeds (campaign.py), and test_runs.py a sample. In the summary, `paths` counts what
the fast path for single writes handled or declined (paths.py). tests/explore/mutants plants bugs, one at a
time, and requires the runs to find each.
"""
