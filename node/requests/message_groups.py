"""Packs consecutive messages of a produce stream into one, for the way between a follower and the leader.

grpcio spends more time on a small message than the node does, so they must not travel one by one.
"""

from __future__ import annotations

from collections.abc import Iterator, Sequence
from itertools import groupby
from typing import Final

from quorumlog.node.base.refusal import Refusal
from quorumlog.node.requests.call import parse
from quorumlog.proto.forwarding_pb2 import MessageGroup
from quorumlog.proto.pipeline import GROUP_BYTES_MAX, GROUP_REQUESTS_MAX
from quorumlog.proto.reason import Reason
from quorumlog.proto.request_limits import UNCHECKED_BYTES

_TAG: Final = MessageGroup(messages=[b""]).SerializeToString()[:-1]


def split_at_large(requests: Sequence[bytes]) -> Iterator[list[bytes]]:
    """Yield consecutive small requests together, and each large one alone, because packing would copy it."""
    for is_large, neighbours in groupby(requests, lambda raw: len(raw) > UNCHECKED_BYTES):
        if is_large:
            yield from ([raw] for raw in neighbours)
        else:
            yield list(neighbours)


def pack(messages: Sequence[bytes]) -> bytes:
    """Return one message that stands for all. A lone one stays as it is, unless it looks like a group."""
    if len(messages) == 1 and not messages[0].startswith(_TAG):
        return messages[0]
    return MessageGroup(messages=messages).SerializeToString()


async def unpack_requests(raw: bytes) -> list[bytes]:
    """Return the requests that a message stands for. Raises Refusal."""
    if not raw.startswith(_TAG):
        return [raw]
    if len(raw) <= GROUP_BYTES_MAX:
        requests = (await parse(MessageGroup, raw)).messages
        if len(requests) <= GROUP_REQUESTS_MAX:
            return requests[:]
    problem = f"expected a group of at most {GROUP_REQUESTS_MAX} requests and {GROUP_BYTES_MAX} bytes"
    raise Refusal(Reason.BAD_REQUEST, problem)


def unpack_responses(raw: bytes) -> list[bytes]:
    """Return the responses that a message from the leader stands for."""
    return MessageGroup.FromString(raw).messages[:] if raw.startswith(_TAG) else [raw]
