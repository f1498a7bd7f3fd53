"""The state machine: computes a state from the log's entries, the same on every node.

What it guarantees
------------------
- Equal entries give equal results, equal offset indexes and, byte for byte, equal snapshots.
- A command takes effect as a whole, or not at all; then its result says why.
- No command of a client can stop it: it refuses commands that it cannot apply, with the same result on every
  node. An entry of a newer build does stop it (UnknownEntry): continuing would make the nodes differ.
- Its memory is bounded: each part limits what it holds.

That is why it uses no clock, randomness or I/O. The only time is the entry's, and the
position of a batch's body is computed from the sizes of earlier ones. It knows nothing of Raft or gRPC.

How the parts fit
-----------------
    LogMachine ─┬─ Topics      names, ids, limits, partitions' offsets        create_topic, ...
                ├─ Producers   the sequence that each producer's next batch   open_producer
                │              must have, and the results for retries
                ├─ Appends     gives batches their offsets; it changes        append
                │              topics and producers
                ├─ Settings    the sync policy, quotas, limits of the log     set_sync_policy, ...
                ├─ Access      what clients may do                            add_grant, set_role, ...
                ├─ Retention   the starts of partitions and of the log        move_starts, move_log_start
                └─ PartitionGrowth   more partitions                          add_partitions

    machine.py    entry -> commands -> operations -> parts, by a table; snapshots
    part.py       Part: its operations (check, apply), its bounds, save and load; Context
    result.py     the results of operations, and refusals
    snapshot.py   when a snapshot is taken, and how it is captured for another thread to encode
    producer/     producers and transactions; group/: consumer groups and queues

Terms: an *operation* is one change, a message in entry.proto; a *finding* is the result of an operation's
check, for its application; a *repeat* is a batch that its producer retried, which gets its first result; a
*stamp* is a command's sequence number (Raft index and position in the entry), used as an id or a generation.

The life of a command
---------------------
1. Each operation is looked up in the table. Batches' bodies take their positions in the segment's file.
2. Each operation is checked, as if those before it in the command had been applied. Checks change nothing.
   The first refusal is the result of the whole command.
3. Each operation is applied, and gives a result.
4. The parts enforce their limits: the least recently used producers are evicted.

To add a part
-------------
Add its operations and its state to entry.proto, write a subclass of Part, and name it in machine.PARTS. The
Handler of an operation says whether it may share a command with others. A part finds the parts that it
builds on by class (`parts[Topics]`); `forget_topic` tells it of deleted topics. Older builds do not know the
operation: feature_level.py explains the consequences.

Left out on purpose
-------------------
- A node's own counters (traffic) and the readers that wait at the end of a partition: neither is replicated,
  so both are in node/. The machine only says which partitions changed.
- Decisions that need a clock, such as those of retention: the leader decides and proposes the outcome.
"""
