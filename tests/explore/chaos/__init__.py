"""Chaos: a cluster of real processes or containers, under load, while faults are drawn from a seed.

    make chaos [MINUTES=N] [SEED=K] [ON=compose|processes] [KILLS=N]

The words:

    fault      what the nemesis does to the cluster: killed nodes, cut links, a full disk, ...
    target     the cluster that it is done to: `processes.py` or `containers.py`
    worker     a process of clients that work all the time and write down what they were told
    history    those notes: writes, reads, and what became of each; `history.py`
    probe      the producer that writes one record after the other; its acknowledgements measure write gaps
    checker    judges the history and what every replica holds in the end; `checker.py`, pure

The parts, from the ground up; those without I/O take randomness and time as arguments:

    history.py    the recorded calls and faults                                    no I/O
    checker.py    which promises a history breaks                                  no I/O
    transaction_checker.py   the same for Kafka transactions                       no I/O
    gaps.py       how long no write was acknowledged after a fault                 no I/O
    plan.py       which fault comes next                                           no I/O
    reasons.py    why an election took long, from the logs of the nodes            no I/O
    proxy.py      a process between peers that delays, holds and cuts what they say
    netns.py      the same for containers: iptables and tc in their network namespaces
    store.py      the object store of tiered topics, if `weed` is on PATH
    processes.py  a target of local processes; containers.py: of deploy/compose.yaml
    transactional_clients.py   a Kafka producer whose requests are delayed, and readers of its records
    incremental_clients.py     members of a group with Kafka's consumer protocol, which check each other
    plain_grpc.py a caller of Records, with only a generated stub and the shipped service config
    shipper.py    callers of Records that send ahead on a stream, and resume it
    overload.py   a process that writes more than the cluster can serve, and checks its outcomes
    worker.py     a process of clients
    nemesis.py    does the faults and undoes them
    run.py        a whole run: start, load, faults, heal, read all, judge, report
    failover.py   a run of kill -9 of the leader, one after the other

Every kind of fault occurs once, and the seed chooses the further ones; a network fault may overlap with
another. A run lists at startup the faults that this machine cannot inject. With SeaweedFS's `weed` on PATH, a
run on processes also tiers the checked topics, and fails unless the uploads caught up; CI's rounds and KILLS
run without tiering. Beside the checker's rules, writes must resume within 15 s after each fault, no node may
exit by itself, and a compacted topic and its table must have the last value of each key.

Nodes have 256 MiB of memory, except with tiering, with KILLS and in CI's rounds. A container is limited by
its cgroup. A process gets `limits.memory`, and the run fails if its peak resident memory is higher.

The first output line is the command that repeats the faults, though not their timing. In the last line,
`operations` counts calls, `write_gap_ms` is the pause of writes by kind of fault, including any restart, and
the other counts are records. After a violation, the history and the logs stay in var/chaos. With KILLS, each
failover above 1.5 s is explained from the logs.
"""
