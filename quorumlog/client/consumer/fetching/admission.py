"""Admission: bounds the bytes that a consumer's readers have buffered and requested together."""

from __future__ import annotations

import asyncio
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager
from typing import Any, Final

from quorumlog.client.consumer.buffer import size_of
from quorumlog.client.consumer.core import ConsumerCore
from quorumlog.proto import service_pb2
from quorumlog.proto.protocol import FETCH_BYTES_MAX
from quorumlog.proto.wire.stream import WINDOW_BYTES

# The limit on streams and fetches that start concurrently. Thousands would all time out, and be retried
# elsewhere.
_TURNS: Final = 32
# A stream that is not read holds memory on its node, which drops it after 30 s by default.
HOLD_STREAM_S = 10.0


class Admission:
    """A fetch reserves buffer space for its response. A stream cannot: the node pushes a whole window.

    So only a consumer of few partitions streams a backlog, and leaves streams unread while its buffer is
    full. Any other consumer fetches a partition until it reaches the tail, and streams from there. If its
    buffer is full, it discards the response that arrives and fetches that partition again later.
    """

    def __init__(self, core: ConsumerCore[Any, Any], limit: int, fetch_bytes: int) -> None:
        """`limit` is the buffer size. `fetch_bytes` bounds a response, unless a single batch is larger."""
        self._core = core
        self._limit = limit
        self._fetch_bytes = fetch_bytes
        self._expected = FETCH_BYTES_MAX  # of the next response; it falls as smaller ones arrive
        self._reserved = 0
        self._queue = asyncio.Lock()
        self._freed = asyncio.Event()

    @property
    def streams_backlog(self) -> bool:
        """Whether an unread stream for each partition takes no more memory than the buffer."""
        count = len(self._core.cursors)
        return count <= 1 or count * (max(self._expected, self._fetch_bytes) + WINDOW_BYTES) <= self._limit

    def buffer_changed(self) -> None:
        """Wake the readers that wait for buffer space, if there is some."""
        if self._core.has_room:
            self._freed.set()

    @asynccontextmanager
    async def turn(self, *, is_fetch: bool) -> AsyncIterator[None]:
        """Reserve buffer space for one request. Readers get it in the order in which they ask."""
        async with self._queue:
            while self._core.buffered_bytes + self._reserved >= self._limit:
                await self._wait()
        size = max(self._expected if is_fetch else 0, self._limit // _TURNS + 1)
        self._reserved += size
        try:
            yield
        finally:
            self._reserved -= size
            self.buffer_changed()

    def admits(self, response: service_pb2.FetchResponse) -> bool:
        """Note the size of a response, and return whether there is buffer space for it."""
        self._expected = max(size_of(response), self._expected // 2)
        return self._core.has_room

    async def hold_stream(self) -> bool:
        """Wait for buffer space. Return False if that takes too long, and the stream must be closed."""
        try:
            async with asyncio.timeout(HOLD_STREAM_S):
                while self.streams_backlog and not self._core.has_room:
                    await self._wait()
        except TimeoutError:
            return False
        return self._core.has_room

    async def _wait(self) -> None:
        self._freed.clear()
        await self._freed.wait()
