"""LazyStream: lets a link return a stream at once, and open it later."""

from __future__ import annotations

import asyncio
from collections.abc import Callable, Coroutine
from contextlib import suppress
from typing import Any

from quorumlog.client.base.errors import QuorumlogError
from quorumlog.client.connection.link import ProduceStream, lost
from quorumlog.proto.tasks import spawn


class LazyStream(ProduceStream):
    """A stream that waits for its connection."""

    def __init__(self, address: str, choosing: Coroutine[None, None, ProduceStream]) -> None:
        self._address = address
        self._stream: ProduceStream | None = None  # once it is chosen
        self._choosing: asyncio.Task[ProduceStream] = spawn(choosing)

    async def accepted(self) -> bool:
        with suppress(QuorumlogError):  # read() raises it
            return await (await self._chosen()).accepted()
        return False

    async def read(self) -> Any | None:
        return await (await self._chosen()).read()

    def is_superseded(self) -> bool:
        chosen = self._ready()
        return chosen is not None and chosen.is_superseded()

    async def write(self, request: bytes) -> bool:
        with suppress(QuorumlogError):  # read() raises it
            return await (await self._chosen()).write(request)
        return False

    @property
    def is_free(self) -> bool:
        chosen = self._ready()
        return chosen is not None and chosen.is_free

    def put(self, request: bytes) -> None:
        self._choosing.result().put(request)

    async def feed(self, take: Callable[[Any], None]) -> None:
        await (await self._chosen()).feed(take)

    def cancel(self) -> None:
        if (
            not self._choosing.cancel()
            and not self._choosing.cancelled()
            and self._choosing.exception() is None
        ):
            self._choosing.result().cancel()

    def _ready(self) -> ProduceStream | None:
        choosing = self._choosing
        if self._stream is None and choosing.done() and not choosing.cancelled() and not choosing.exception():
            self._stream = choosing.result()
        return self._stream

    async def _chosen(self) -> ProduceStream:
        if not self._choosing.done():
            await asyncio.wait([self._choosing])
        if self._choosing.cancelled():
            raise lost(self._address, "the stream was cancelled")
        return self._choosing.result()
