"""Runs a blocking consumer's deserializers and on_gap callback outside the shared event loop."""

from __future__ import annotations

import asyncio
from collections.abc import Awaitable, Callable
from functools import partial
from typing import Any

from quorumlog.client.base.callback_thread import this_thread
from quorumlog.client.base.off_loop import off_loop
from quorumlog.client.consumer.cursor import OnGap
from quorumlog.client.consumer.deserializers import Deserializers
from quorumlog.client.consumer.staging import Staging


class Callouts:
    """Calls that run one at a time and precede the next records. A cancelled read does not cancel them."""

    def __init__(self) -> None:
        self.running: set[asyncio.Task[None]] = set()
        self._turn = asyncio.Lock()

    def deferred(self, on_gap: OnGap) -> OnGap:
        """Return a version of the callback that does not block the shared loop."""
        if not this_thread.is_shared_loop:
            return on_gap
        return lambda partition, first, after: self._start(partial(off_loop, on_gap, partition, first, after))

    def deserialize(self, staging: Staging, deserializers: Deserializers[Any, Any]) -> None:
        """Start deserializing the pending records."""

        async def run() -> None:
            if raw := staging.pending:
                staging.complete(raw, await off_loop(deserializers.results_in_thread, raw))

        self._start(run)

    async def wait(self) -> None:
        """Wait for the calls that have been started."""
        done, _ = await asyncio.wait(self.running)
        for task in done:
            task.result()

    def _start(self, call: Callable[[], Awaitable[None]]) -> None:
        async def in_turn() -> None:
            async with self._turn:
                await call()

        task = asyncio.create_task(in_turn())
        self.running.add(task)
        task.add_done_callback(self.running.discard)
