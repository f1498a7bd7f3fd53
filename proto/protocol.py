"""Protocol constants shared by clients and nodes: gRPC metadata keys, size limits and default ports."""

from __future__ import annotations

from typing import Final

MIB: Final = 1024 * 1024

# Metadata of a request.
NO_FORWARD: Final = "x-no-forward"  # "1": a node that does not lead refuses a write, it does not forward it
CLUSTER_NAME: Final = "x-cluster"  # a node of a cluster with another name refuses the call
CLUSTER_ID: Final = "x-cluster-id-bin"  # the same by birth id
CALLER: Final = "x-caller-bin"  # between nodes: the client for whom a call is forwarded
REQUEST_ID: Final = "x-request-id"  # names the call in the logs of the nodes

# Metadata of a response.
ACCEPTED: Final = "x-accepted"  # initial metadata, "1": the node has let the stream in
LEADER: Final = "x-leader"  # trailing metadata: "node-id host:port"

# Metadata of a refusal.
STALENESS_MS: Final = "staleness_ms"  # with NOT_CAUGHT_UP: the node is not fit to serve reads

# The advice that comes with a request which a node is too old for.
UPGRADE_STEP: Final = "upgrade every node, then run `quorumlog cluster upgrade`"

RECORD_BYTES_MAX: Final = MIB  # key, value and headers of a record: as Kafka's and NATS's users expect
TRACE_BYTES_MAX: Final = 640  # of the headers that name a span: they do not count as a record's own
BATCH_BYTES_MAX: Final = 8 * MIB  # of a body, packed and unpacked: a consumer holds that much at once
ENTRY_BYTES_MAX: Final = 16 * MIB  # of an entry's payload: a whole batch and its neighbours in a group commit
# Of a message in either direction: a batch of the largest size, or an entry's worth of small ones.
MESSAGE_BYTES_MAX: Final = 20 * MIB
FETCH_BYTES_DEFAULT: Final = MIB  # of bodies in a FetchResponse: gRPC's throughput peaks there
FETCH_BYTES_MAX: Final = BATCH_BYTES_MAX
PRODUCE_BATCHES_MAX: Final = 4096  # in a request: each costs a future and a result on the node
TRANSACTION_BATCHES_MAX: Final = 4096  # and guards: bounds the work of applying it
# Of a queue, unless its settings differ.
MAX_ATTEMPTS: Final = 5
SOUGHT: Final = "sought:"  # and a stamp: the commit metadata that the leader leaves at a seek
HANDLER_TIMEOUT_MS: Final = 600_000
FOR_EVER_MS: Final = 2**64 - 1  # a pause that lasts until an operator ends it
TRANSACTION_BYTES_MAX: Final = 12 * MIB  # of bodies together: they are in one entry
KEY_BYTES: Final = 32  # of an encryption key: AES-256
NO_KEY: Final = "none"  # in place of a key's id
TOKENS_MAX: Final = 16  # in `after`

# gRPC lets a stream wait without a word if its connection has too many. A caller opens another connection at
# half of a node's limit: a stream that has ended for the caller may not have ended for the node.
STREAMS_PER_CONNECTION_MAX: Final = 1024
STREAMS_PER_CONNECTION: Final = STREAMS_PER_CONNECTION_MAX // 2

# The semantic conventions that names and attributes of spans follow.
SPAN_SCHEMA: Final = "https://opentelemetry.io/schemas/1.44.0"

CLIENT_PORT: Final = 9650
PEER_PORT: Final = 9651
DEFAULT_SERVERS: Final = f"localhost:{CLIENT_PORT}"
