"""The replicated state machine: applies the log's entries, with the same outcome on every node.

An entry holds *commands*. A command is an atomic list of *operations*, such as create_topic or append (see
entry.proto). The state is divided into *parts*, such as Topics and Producers; each handles some operations.

Guarantees:

- The same entries give the same results, the same offset indexes and byte-identical snapshots. So this
  package uses no clock, randomness or I/O. Time comes from the entry, and a batch's file position is computed
  from the sizes of earlier batches. It knows nothing of Raft or gRPC.
- A command is either applied completely or refused with a reason. No client can stop the state machine.
  An entry that needs a newer release does stop it (UnknownEntry), because the nodes would diverge.
- Memory is bounded: each part limits its own size.

A command is applied in four steps:

1. Each operation's handler is looked up, and the position of each batch in the segment is computed.
2. Each operation is checked, as if those before it in the command had been applied. Checks change nothing.
   The first refusal is the result of the whole command.
3. Each operation is applied, and gives a result.
4. The parts enforce their limits, for example by evicting the least recently used producers.

Layout:

    machine.py    decodes entries, and dispatches their operations to the parts listed in PARTS
    part.py       the base class of the parts
    result.py     the results of operations, and refusals
    snapshot.py   when a snapshot is taken, and how it is captured for another thread to encode
    topics.py     topics and their partitions' offsets; appends.py assigns offsets to batches
                  reserved_topics.py recognizes the internal ones
    producer/     producers, deduplication and transactions; transaction_index.py has Kafka's by partition
    group/        consumer groups and queues

Terms: a *finding* is a value that an operation's check passes to its apply function. A *repeat* is a batch
that its producer retried; it gets the original result. A *stamp* is a command's sequence number (Raft index
and position in the entry), used as an id or a generation.

To add a part, add its operations and its state to entry.proto, subclass Part, and list it in machine.PARTS.
It can look up other parts by class (`parts[Topics]`). New operations need a new feature level, because older
releases do not know them (proto/features.py).

Traffic counters and waiting readers are not replicated, so they are not here: the state machine only reports
which partitions changed. Decisions that need a clock, such as retention, are made and proposed by the leader.
"""
