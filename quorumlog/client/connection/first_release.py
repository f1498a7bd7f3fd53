"""What a client needs to work with nodes of the first release, for example during a rolling upgrade.

Those nodes differ in two ways:

- They send nothing on a Consume stream before the first record, not even that they accept the stream.
- They ignore request fields that they do not know, so a request that depends on one must not be sent.
"""

from __future__ import annotations

from quorumlog.proto import service_pb2


def nodes_in(status: service_pb2.StatusResponse) -> list[str]:
    """Return the ids of nodes that run quorumlog's first release, or are unreachable and might run it."""
    return [
        node.node_id
        for node in status.nodes
        if not node.feature_level_max and (node.reachable or status.feature_level == 1)
    ]
