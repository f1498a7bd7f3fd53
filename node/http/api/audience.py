"""Audience: the event streams at one position, which share the pages that one of them reads.

That one, the reader, writes each page to the sockets of the others without waking their tasks. A listener is
released whenever one of its own rules needs a wait or an error, and then reads for itself.
"""

from __future__ import annotations

import asyncio
from collections.abc import Mapping
from dataclasses import dataclass, field
from typing import Final, NamedTuple

from quorumlog.node.base.refusal import Refusal
from quorumlog.node.base.yield_budget import YieldBudget
from quorumlog.node.http.api.exchange import Exchange, body_chunks
from quorumlog.node.service.topic_read import TopicRead

# A slow listener holds the rest of a page without having reserved it.
_SHARED_BYTES_MAX: Final = 256 << 10
_SEND_US: Final = 8
_SENT_BYTES_PER_US: Final = 1_000


class Events(NamedTuple):
    """A page or a heartbeat, and what its reader was charged for it."""

    text: bytes | bytearray
    records: int = 0
    size: int = 0


@dataclass(slots=True, eq=False)
class _Listener:
    read: TopicRead
    exchange: Exchange
    offsets: Mapping[int, int]  # after the last page that it got
    may_share: bool = True
    released: asyncio.Future[memoryview] = field(default_factory=asyncio.Future)

    def release(self, unsent: bytes | bytearray = b"", start: int = 0) -> None:
        if not self.released.done():
            self.released.set_result(memoryview(unsent)[start:])


class Audience:
    """The listeners of one stream. Only that stream's task sends to them."""

    def __init__(self) -> None:
        self._listeners: list[_Listener] = []

    def __len__(self) -> int:
        return len(self._listeners)

    async def join(self, other: Audience, read: TopicRead, exchange: Exchange) -> bool:
        """Make a stream and its own listeners listen to another, until it is released. Raises Refusal.

        Return False if its next page is too large to share.
        """
        listener = _Listener(read, exchange, dict(read.offsets))
        other._listeners += (*self._listeners, listener)
        self._listeners = []
        unsent = await listener.released
        read.rewind(listener.offsets, frozenset())
        if unsent:
            await exchange.write(unsent)
        read.authorize()
        read.check_running()
        return listener.may_share

    async def send(self, events: Events, offsets: Mapping[int, int]) -> None:
        """Pass on the events that lead to these offsets."""
        if len(events.text) > _SHARED_BYTES_MAX:
            for listener in self._listeners:
                listener.may_share = False
            self.release()
        if not self._listeners:
            return
        chunks, offsets, budget = body_chunks(events.text), dict(offsets), YieldBudget()
        work_us = _SEND_US + len(events.text) // _SENT_BYTES_PER_US
        for listener in self._listeners:
            if listener.released.done() or not _may_get(listener):
                listener.release()
                continue
            listener.offsets = offsets
            listener.read.count_sent(events.records, events.size)
            if (sent := listener.exchange.write_now(chunks)) < len(events.text):
                listener.release(events.text, sent)
            await budget.spend(work_us)
        self._listeners = [each for each in self._listeners if not each.released.done()]

    def release(self) -> None:
        """Let all listeners read for themselves."""
        for listener in self._listeners:
            listener.release()
        self._listeners = []


def _may_get(listener: _Listener) -> bool:
    try:
        listener.read.authorize()
    except Refusal:
        return False
    return listener.exchange.is_drained and not listener.read.quota.is_exceeded
