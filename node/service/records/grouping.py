"""Decides which consecutive requests of a stream may be replicated together.

No request may be stored after a refused one. So one command appends the records of a whole group, and is
applied as a whole or not at all. A command checks its guards before any append, so a request with
`expected_end_offset` starts a new group. A conditional request is alone, because it may have to wait for its
key, and a chain must not. The requests of a group have no producer, or consecutive sequences of the same one.
"""

from __future__ import annotations

from collections.abc import Iterable, Iterator

from quorumlog.proto.delays import PREFIX
from quorumlog.proto.records_pb2 import ProduceRecordsRequest


def groups_of(requests: Iterable[ProduceRecordsRequest]) -> Iterator[list[ProduceRecordsRequest]]:
    """Split consecutive requests into the fewest groups."""
    group: list[ProduceRecordsRequest] = []
    is_closed = False
    for request in requests:
        # Only appends can share a command, and the header of a delayed job's batch holds that job's delay.
        is_alone = not request.records or request.open_producer or request.topic.startswith(PREFIX)
        is_alone = is_alone or request.HasField("conditional")
        if group and (is_closed or is_alone or not _follows(group[-1], request)):
            yield group
            group = []
        group.append(request)
        is_closed = is_alone
    if group:
        yield group


def _follows(previous: ProduceRecordsRequest, request: ProduceRecordsRequest) -> bool:
    producer_id = request.producer_id
    return (
        producer_id == previous.producer_id
        and request.sequence == (previous.sequence + 1 if producer_id else 0)
        and not request.HasField("expected_end_offset")
    )
