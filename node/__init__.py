"""One server process.

Guarantees:

- Any node accepts any call. Writes run on the leader, and are forwarded to it at most once.
- A node retries a write only if it was certainly not applied. After a timeout the outcome is unknown.
- A reader sees the records that are committed and applied on its node. With a session token, it sees at
  least its own writes.
- Bytes that do not match their checksum are never served.
- Clients change state only through log entries. Applying an entry gives the same state, results and
  snapshot on every node.
- Requests count against one memory budget. When it is used up, callers wait.

Layout:

    __main__      runs a node; config/ builds its configuration from flags, environment and file
    assembly      builds a node: data directory, storage.Log, state machine, raft.Consensus, services
    node          starts and stops it; process notifies systemd
    grpc/ wire/   the listeners, with kafka/ and http/: they decode requests and encode responses
    service/      request handlers that are independent of the transport, and the leader's tasks
    requests/     what happens between a listener and a handler: admission, memory, quotas, errors
    machine/      the replicated state machine
    tiering/      tiered storage: the cluster's objects and manifest in a bucket
    cleaner/      retention, compaction and redaction
    raft_group/   one Raft group on this node: consensus, state machine, log; proposals
    keys/         the key index of each topic that is read by key
    reading/      the read path, and what makes a follower read fresh
    base/         what all of these use: refusals, budgets, session tokens
    peers/        calls to other nodes: channels, forwarded writes, relayed streams, status
    security/     authentication and authorization, when TLS is on
    observe/      metrics and health checks
    logs/         the node's log and the audit log
    tracing/      OpenTelemetry spans, if the environment names a receiver

Terms: a *refusal* is an error response, with a reason and a message. A variable named *place* is a topic
partition. The *tail* is the end of a partition, where readers wait. To *relay* a stream is to proxy it to the
leader. A *grant* is an ACL entry or, in a consumer group, the generation of a partition's assignment.

Batches are stored and served as they arrive. A node decodes one only if a feature needs its records.
"""
