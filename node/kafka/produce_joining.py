"""Takes the Produce requests that may share the call of the one before them out of a connection's buffer."""

from __future__ import annotations

import struct
from typing import Final, NamedTuple

from quorumlog.node.kafka.apis import PRODUCE
from quorumlog.node.kafka.call import KafkaCall
from quorumlog.node.kafka.codec.reader import ELEMENT_BYTES, BadRequest, Cursor
from quorumlog.node.kafka.handlers.produce import BATCH_US, ProduceHandler
from quorumlog.node.kafka.produce_request import read_topics
from quorumlog.node.requests.request_budget import SMALL_BYTES
from quorumlog.node.requests.throttle import ASKING

JOINED_BYTES: Final = 256 * 1024  # of memory for the requests of one call; more would not make them cheaper
_FLOOD_REQUESTS: Final = 2  # that have joined; two requests in one read are still a coincidence
_FRAME: Final = struct.Struct(">ihhi")  # size, API key, version, correlation id
_SIZE_BYTES: Final = 4
_ELEMENTS_MAX: Final = 256  # topics and partitions; a wider request pays for a call of its own


class Joined(NamedTuple):
    """The requests that have joined a call."""

    correlations: list[int]
    memory_bytes: int  # of their frames, and of what was parsed from them

    @property
    def is_flood(self) -> bool:
        """Whether the client sends many small requests, so that reading should pause until their outcome.

        Raft would only queue the next ones behind these. Left in the socket, they share a read and a call.
        A larger call is worth an entry of its own, so it must not wait for a round trip.
        """
        return len(self.correlations) >= _FLOOD_REQUESTS and self.memory_bytes < JOINED_BYTES // 2


def join_following(
    buffer: bytearray,
    head: bytes,
    call: KafkaCall,
    handler: ProduceHandler,
    memory_bytes_max: int,
) -> Joined:
    """Give `handler` the leading small requests that have the call's version and the bytes `head`.

    Those are the client id and the ProduceHead. A request that is malformed, or would exceed a quota, stays
    in the buffer. It then starts a call of its own, which closes or mutes the connection.
    """
    is_flexible, admission = call.response_class.__flexible__, call.context.services.admission
    requests_max, batch_bytes_max = admission.credit(call)
    topics_at, allowance = _FRAME.size + len(head), call.context.joining
    correlations: list[int] = []
    memory_bytes = batch_bytes = 0
    while len(buffer) >= topics_at and len(correlations) + 1 <= requests_max:
        size, key, version, correlation = _FRAME.unpack_from(buffer)
        end = _SIZE_BYTES + size
        if key != PRODUCE.key or version != call.version or not buffer.startswith(head, _FRAME.size):
            break
        if size > SMALL_BYTES or not topics_at <= end <= len(buffer):
            break
        cursor = Cursor(bytes(buffer[topics_at:end]))
        cursor.elements_max = _ELEMENTS_MAX
        try:
            request = read_topics(cursor, is_flexible)
        except BadRequest:
            break
        needed_bytes = size + (1 + cursor.elements) * ELEMENT_BYTES
        if (
            memory_bytes + needed_bytes > memory_bytes_max
            or batch_bytes + request.batch_bytes > batch_bytes_max
        ):
            break
        if not allowance.take(BATCH_US * max(1, cursor.elements - 1)):
            break
        del buffer[:end]
        memory_bytes += needed_bytes
        batch_bytes += request.batch_bytes
        correlations.append(correlation)
        handler.join(request)
    if correlations:
        call.charge(ASKING, len(correlations))
        admission.owe(call, batch_bytes)
    return Joined(correlations, memory_bytes)
