"""Progress and freshness beside one sick node, on real processes with default settings.

scenario.py   the faults, and one run of a cluster
setups.py     how the clients reach the nodes; balancer.py: HAProxy
workload.py   the process that runs all clients of a scenario
programs.py   what each kind of client does
probe.py      one client's variant, and its measurements
feed.py       the writes that the clients must see

Each fault hits the leader in one scenario and a follower in another, as in `full-disk-leader`, and lasts
to the end. A slow disk takes 1.5 s for each fsync. A slow link carries 125 kB/s, under a write load of
250 kB/s. With `one-way`, a leader only sends and a follower only receives; an even seed swaps the directions.
In `slow-disks-all`, each fsync of every node takes 0.2 s, the leader changes once, and a pause
under 5.7 s counts as steady. In `unreachable-leader` and `resetting-leader`, the cluster is healthy, and only
the clients have lost their path to the leader: packets vanish, or connections are reset.

Up to 78 clients run side by side, through both APIs and both wires. They start before or during the fault,
with the sick node's address alone or first in the list. Those that start earlier read from the sick node, for
at least 10 s of the fault; new ones run six at a time, each until it makes steady progress. A new client
whose only address is frozen cannot work, and is left out. A client fails on:

    progress    a pause above 10 s (30 s in CI), or never again three steps in a row with pauses under 1.9 s.
                A reader's pause is the age of its newest record.
    freshness   `end="latest"`, a table load, a listing or `consume -e` that misses a write acknowledged over
                3 s earlier, or a session that reads backwards
    errors      any error, except OutcomeUnknown from an admin write

That is the set-up `direct`. The others have neither the CLI nor Kafka clients:

    balancer    HAProxy is the only way to the nodes. Half of the old clients have all their connections to
                the sick node; the others have random ones, but read from that node.
    forked      the clients run in a forked child, without grpcio
    login       TLS, a password or a token, and one login address: the sick node's, or a healthy node's
"""
