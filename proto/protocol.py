"""Protocol constants shared by clients and nodes: gRPC metadata keys, size limits and default ports."""

from __future__ import annotations

from typing import Final

MIB: Final = 1024 * 1024

# Request metadata.
NO_FORWARD: Final = "x-no-forward"  # "1": a follower rejects a write instead of forwarding it
CLUSTER_NAME: Final = "x-cluster"  # a node of a cluster with another name refuses the call
CLUSTER_ID: Final = "x-cluster-id-bin"  # likewise for a cluster with another birth id
CLIENT_RELEASE: Final = "x-client-release"  # of the Python client; see release.py
CALLER: Final = "x-caller-bin"  # between nodes: the client for whom a call is forwarded
REQUEST_ID: Final = "x-request-id"  # names the call in the logs of the nodes

# Response metadata.
ACCEPTED: Final = "x-accepted"  # initial metadata, "1": the node has accepted the stream
NODE: Final = "x-node"  # beside it: the id of that node
LEADER: Final = "x-leader"  # trailing metadata: "node-id host:port"

# Error metadata.
RETRY_AFTER_MS: Final = "retry_after_ms"  # with BUSY: the request was shed, or exceeded a quota
INDEXING: Final = "indexing"  # of BUSY: the node is building a key index, so a reader should keep waiting
TOKEN: Final = "token"  # with a reason that reveals state: the session token of that state, as text
STALENESS_MS: Final = "staleness_ms"  # with NOT_CAUGHT_UP: the node is too stale to serve reads

# The hint for a request that a node is too old to support.
UPGRADE_STEP: Final = "upgrade every node, then run `quorumlog cluster upgrade`"

RECORD_BYTES_MAX: Final = MIB  # key, value and headers of a record; the same as in Kafka and NATS
TRACE_BYTES_MAX: Final = 640  # of the tracing headers, which do not count towards a record's size
BATCH_BYTES_MAX: Final = 8 * MIB  # of a body, compressed or not: a consumer holds that much in memory
ENTRY_BYTES_MAX: Final = 16 * MIB  # of an entry's payload: a whole batch and its neighbours in a group commit
# The limit of a message in either direction: the largest batch, or an entry's worth of small ones.
MESSAGE_BYTES_MAX: Final = 20 * MIB
FETCH_BYTES_MAX: Final = BATCH_BYTES_MAX
PRODUCE_BATCHES_MAX: Final = 4096  # in a request: each costs a future and a result on the node
PACKED_BATCHES_MAX: Final = (
    1024  # in a packed request: a node checks them, and applies them, without yielding
)
TRANSACTION_BATCHES_MAX: Final = 4096  # and guards: bounds the work of applying it
# The default for a queue.
MAX_ATTEMPTS: Final = 5
SOUGHT: Final = "sought:"  # prefix of the commit metadata that the leader writes at a seek; a stamp follows
HANDLER_TIMEOUT_MS: Final = 600_000
FOR_EVER_MS: Final = 2**64 - 1  # a pause that lasts until an operator ends it, or a token without expiry
TRANSACTION_BYTES_MAX: Final = 12 * MIB  # of bodies together: they are in one entry
KEY_BYTES: Final = 32  # of an encryption key: AES-256
NO_KEY: Final = "none"  # in place of a key's id
TOKENS_MAX: Final = 16  # in `after`

# gRPC silently queues a stream if its connection has too many. A caller opens another connection at half of a
# node's limit, because a stream that has ended for the caller may still be open on the node.
STREAMS_PER_CONNECTION_MAX: Final = 1024
STREAMS_PER_CONNECTION: Final = STREAMS_PER_CONNECTION_MAX // 2

# The semantic conventions that names and attributes of spans follow.
SPAN_SCHEMA: Final = "https://opentelemetry.io/schemas/1.44.0"

CLIENT_PORT: Final = 9650
DEFAULT_SERVERS: Final = f"localhost:{CLIENT_PORT}"

# A consumer's partitions take turns, so that a short run sees several. A turn ends after the batch that
# reaches this count, so nodes merge no more for it.
TURN_RECORDS: Final = 100
# A consumer's memory for one partition's share of a response, and for each batch in it, besides the bodies.
# A fetch stream charges them against its credit. They dominate when records are small.
FETCHED_PARTITION_BYTES: Final = 1024
FETCHED_BATCH_BYTES: Final = 256
