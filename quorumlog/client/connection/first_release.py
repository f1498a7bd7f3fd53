"""What a client needs to work with nodes of the first release, for example during a rolling upgrade.

Those nodes differ in three ways:

- They use a plain Raft index where later nodes use a token. The functions here translate between the two.
- They send nothing on a Consume stream before the first record, not even that they accept the stream.
- They ignore request fields that they do not know, so a request that depends on one must not be sent.
"""

from __future__ import annotations

from typing import Any, Final

from quorumlog.proto import service_pb2
from quorumlog.proto.token import Token

_READS: Final = frozenset(
    (
        service_pb2.FetchRequest,
        service_pb2.ConsumeRequest,
        service_pb2.ListOffsetsRequest,
        service_pb2.DescribeTopicRequest,
        service_pb2.ListTopicsRequest,
    )
)
_INDEX_FIELDS: Final[dict[type, str]] = {
    service_pb2.FetchResponse: "applied_index",
    service_pb2.ListOffsetsResponse: "applied_index",
    service_pb2.ListTopicsResponse: "applied_index",
    service_pb2.TopicResponse: "raft_index",
    service_pb2.MembersResponse: "raft_index",
}


def add_min_raft_index(request: Any) -> None:
    """Copy a read's session token to `min_raft_index`, for nodes too old to understand tokens."""
    if type(request) in _READS and (request.after or request.min_raft_index):
        request.min_raft_index = max((int(Token(each)) for each in request.after), default=0)


def add_token(response: Any) -> bool:
    """Fill in a missing session token from the response's Raft index. Return whether one was added."""
    field = _INDEX_FIELDS.get(type(response))
    if field is None or response.token or not (raft_index := getattr(response, field)):
        return False
    response.token = Token.of_index(raft_index)
    return True


def nodes_in(status: service_pb2.StatusResponse) -> list[str]:
    """Return the ids of nodes that run quorumlog's first release, or are unreachable and might run it."""
    return [
        node.node_id
        for node in status.nodes
        if not node.feature_level_max and (node.reachable or status.feature_level == 1)
    ]
