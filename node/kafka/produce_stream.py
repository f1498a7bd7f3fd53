"""Reads a large Produce request while it arrives, so that its size needs no limit.

One node leads every partition, and some clients put a batch for each of them into one request. Each batch is
appended as soon as it has arrived. If the rest of the request is lost or malformed, the client gets no
response, and cannot know which batches were appended.
"""

from __future__ import annotations

import asyncio
from collections.abc import Callable
from typing import Final, TypeVar, cast

from quorumlog.node.kafka.codec.reader import BadRequest, Cursor
from quorumlog.node.kafka.handlers.produce import ProduceHandler
from quorumlog.node.kafka.produce_request import (
    PARTITION_NUMBER,
    ProducedBatch,
    ProducedTopic,
    ProduceRequest,
    check_partition_count,
)
from quorumlog.node.machine.topics import MAX_PARTITIONS
from quorumlog.proto.protocol import BATCH_BYTES_MAX

_T = TypeVar("_T")

FIELDS_BYTES: Final = 128 * 1024  # the most that the fields before a batch may take
_NAMES_BYTES_MAX: Final = 256 * MAX_PARTITIONS
_TAGS_MAX: Final = 16  # per struct; Kafka defines none


class ProduceStream:
    """Takes the topics of one Produce request out of a connection's buffer."""

    def __init__(self, buffer: bytearray, size: int, is_flexible: bool, advance: Callable[[], None]) -> None:
        """`size` is what remains of the request. `advance` makes the connection call `is_satisfied`."""
        self.elements = 0  # topics and partitions so far
        self._buffer = buffer
        self._left = size
        self._is_flexible = is_flexible
        self._advance = advance
        self._needed = 0
        self._arrived = asyncio.Event()

    def is_satisfied(self) -> bool:
        """Return whether the buffer has all bytes that are needed for now. If so, the reading continues."""
        if len(self._buffer) < self._needed:
            return False
        self._arrived.set()
        return True

    async def read(self, handler: ProduceHandler) -> None:
        """Pass each batch to `handler`, and then the request. Raises BadRequest."""
        request, is_flexible, partitions, names_bytes = ProduceRequest(), self._is_flexible, 0, 0
        check_partition_count(topic_count := await self._fields(lambda at: at.length(is_flexible)))
        for _ in range(topic_count):
            name, count = await self._fields(
                lambda at: (at.string(is_flexible) or "", at.length(is_flexible))
            )
            check_partition_count(partitions := partitions + max(1, count))
            if (names_bytes := names_bytes + len(name)) > _NAMES_BYTES_MAX:
                raise BadRequest(f"the topic names of a request are limited to {_NAMES_BYTES_MAX} bytes")
            request.topics.append(topic := ProducedTopic(name, []))
            self.elements = len(request.topics) + partitions
            for _ in range(count):
                (number,), size = await self._fields(
                    lambda at: (at.unpack(PARTITION_NUMBER), at.length(is_flexible))
                )
                # One byte above the limit is enough for the validator to refuse the batch.
                kept = max(0, min(size, BATCH_BYTES_MAX + 1))
                topic.batches.append(batch := ProducedBatch(number, memoryview(await self._take(kept))))
                await handler.append_streamed(request, name, batch)
                await self._skip(size - kept)
                await self._skip_tags()
            await self._skip_tags()
        await self._skip(self._left)
        handler.end_streamed(request)

    async def _skip_tags(self) -> None:
        if self._is_flexible:
            await self._fields(Cursor.skip_tags)

    async def _fields(self, read: Callable[[Cursor], _T]) -> _T:
        await self._wait_for(min(FIELDS_BYTES, self._left))
        cursor = Cursor(cast("bytes", self._buffer))
        cursor.elements_max = _TAGS_MAX
        found = read(cursor)
        await self._skip(cursor.at)
        return found

    async def _take(self, size: int) -> bytearray:
        await self._wait_for(size)
        taken = self._buffer[:size]
        del self._buffer[:size]
        self._left -= size
        return taken

    async def _skip(self, size: int) -> None:
        while size > 0:
            size -= len(await self._take(min(size, FIELDS_BYTES)))

    async def _wait_for(self, size: int) -> None:
        if size > self._left:
            raise BadRequest(f"truncated request: {size} bytes needed, but only {self._left} remain")
        if len(self._buffer) < size:
            self._needed = size
            self._arrived.clear()
            self._advance()
            await self._arrived.wait()
            self._needed = 0
