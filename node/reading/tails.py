"""Readers that wait at the end of a partition, and are woken when a batch is appended to it.

One Signal per partition that has waiters: an entry wakes only the readers it concerns, so a thousand idle
consumers cost nothing while another topic is written. A reader of a whole topic waits on one Signal for
the topic, which also covers the partitions that are added later.
"""

from __future__ import annotations

import asyncio
from collections.abc import Callable, Collection, Iterable
from functools import partial

from quorumlog.node.base.signal import Serve, Signal
from quorumlog.storage.format.offset_index import PartitionKey


class Tails:
    """Tracks the readers that wait at the ends of partitions. Used only on the event loop."""

    def __init__(self, catch_up: Callable[[], None] = lambda: None) -> None:
        """Start with no waiting readers. `catch_up` is a callback that applies committed log entries."""
        self.has_queues = False  # this node delivers jobs, so it waits for appends too
        self._catch_up = catch_up
        self._signals: dict[PartitionKey | int, Signal] = {}  # by partition, or by topic id
        # The futures returned by `watch`.
        self._watchers: dict[PartitionKey, dict[asyncio.Future[None], None]] = {}
        self._ended = False

    def is_awaited(self) -> bool:
        """Whether a reader waits at the end of any partition."""
        return self.has_queues or bool(self._signals or self._watchers)

    def applied(self, changed: Iterable[PartitionKey]) -> None:
        """Wake the readers that wait at one of these partitions: it grew, or its topic was deleted."""
        for key in changed:
            signal = self._signals.get(key)
            if signal is not None:
                signal.fire()
            signal = self._signals.get(key[0])
            if signal is not None:
                signal.fire()
            for watcher in self._watchers.get(key, ()):
                _end_wait(watcher)

    def end(self) -> None:
        """Wake all readers permanently, so that each sees that the node is stopping."""
        self._ended = True
        self.wake()

    def wake(self) -> None:
        """Wake all readers, so that each checks whether it should keep waiting."""
        for signal in self._signals.values():
            signal.fire()
        for watchers in self._watchers.values():
            for watcher in watchers:
                _end_wait(watcher)

    def watch(self, keys: Collection[PartitionKey], timeout_s: float) -> asyncio.Future[None]:
        """Return a cancellable future that completes when any of these partitions changes, or on timeout."""
        loop = asyncio.get_running_loop()
        watcher: asyncio.Future[None] = loop.create_future()
        timer = loop.call_later(timeout_s, _end_wait, watcher)
        for key in keys:
            self._watchers.setdefault(key, {})[watcher] = None
        watcher.add_done_callback(partial(self._unwatch, keys, timer))
        self._catch_up()
        return watcher

    def _unwatch(
        self, keys: Collection[PartitionKey], timer: asyncio.TimerHandle, watcher: asyncio.Future[None]
    ) -> None:
        timer.cancel()
        for key in keys:
            del self._watchers[key][watcher]
            if not self._watchers[key]:
                del self._watchers[key]

    async def wait(
        self, key: PartitionKey | int, timeout_s: float | None = None, serve: Serve | None = None
    ) -> bool:
        """Return True when the partition, or any of the topic with this id, changes, or False on timeout.

        To miss no change, do not await anything else between checking the partition and this call.
        """
        if self._ended:
            return True
        signal = self._signals.get(key)
        if signal is None:
            signal = self._signals[key] = Signal()
        seen = signal.count
        try:
            self._catch_up()
            return await signal.wait(seen, timeout_s, serve)
        finally:
            # The first waiter to wake removes it; the next to wait creates another.
            if not signal.is_awaited and self._signals.get(key) is signal:
                del self._signals[key]


def _end_wait(watcher: asyncio.Future[None]) -> None:
    if not watcher.done():
        watcher.set_result(None)
