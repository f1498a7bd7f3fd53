"""The constants of the stream in forwarding.proto, on which nodes of all versions must agree."""

from __future__ import annotations

from typing import Final

PIPELINE: Final = "/quorumlog.v1.Forwarding/Pipeline"

# A follower's messages that the leader has not acknowledged. A busy leader reads few messages a second, so
# calls must wait at the follower, where they share the next one. With two, a lone call's outcome can carry
# the acknowledgement.
WINDOW: Final = 2
# Calls per message, and also cancellations. The leader starts them in one turn of its event loop.
CALLS_MAX: Final = 256
# A message takes no further call or outcome once it has this size.
FULL_BYTES: Final = 128 * 1024
# A follower's message: the last call may exceed FULL_BYTES with its request and its metadata.
MESSAGE_BYTES_MAX: Final = 2 * FULL_BYTES

# Requests in a MessageGroup. Beside so many, the cost of their Raft entry is negligible.
GROUP_REQUESTS_MAX: Final = 256
# A group takes no further request once it has this size, which is also that of a full Raft entry.
GROUP_FULL_BYTES: Final = 256 * 1024
GROUP_BYTES_MAX: Final = 2 * GROUP_FULL_BYTES
# Request metadata from a follower: its name for the client's produce stream that the call serves.
STREAM_ID: Final = "x-stream-id"
# Error metadata of BUSY: the group only waits for its quota, and its stream keeps its place in the queue.
KEEPS_PLACE: Final = "keeps_place"
# The interval at which a follower repeats `lacks_memory`.
SCARCITY_REPORT_S: Final = 0.25
