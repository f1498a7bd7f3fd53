"""One server process, which serves clients.

What it guarantees:

- Any node takes any call. A write is done by the leader, wherever it arrives, and forwarded once at most.
- A write is repeated by a node only if it was surely not applied; a timeout says 'unknown', never 'no'.
- A reader sees the records committed and applied here, and with a session token at least its own writes.
- Bytes that do not match their checksum are never served.
- Nothing a client sends changes state but through an entry in the log, and applying an entry gives the same
  state, the same results and the same snapshot on every node.
- The memory that clients can take up (calls, streams, windows, forwarded requests) is bounded.

How the parts fit:

    __main__      runs a node; config/ makes one checked value of flags, environment and file
    assembly      puts a node together: data directory, storage.Log, machine, raft.Consensus, services
    node          starts and stops it; process tells systemd
    grpc/ wire/   the listeners, with http/: they turn bytes into a Call, and its result into a response
    service/      request handlers, without a transport; runner runs each call, duties the leader's tasks
    cleaner/      retention, compaction and redaction
    raft_group/   one Raft group on this node: consensus, state machine, log, readers
    peers/        the other nodes: channels, forwarded writes, relayed streams, status
    security/     certificates, grants and permissions, when TLS is on
    observe/      metrics and health checks
    tracing/      spans in the traces of clients, if the environment says where to send them

The replicated state is in quorumlog.node.machine.

Words: a *refusal* is a reason with a message, the same on every replica; a *place* is a partition of a
topic that exists; a *tail* is the end of a partition, where readers wait; to *relay* a stream is to pass its
messages on.

Left out on purpose: batches are not decoded here, except for the live tail, which people read.
"""
