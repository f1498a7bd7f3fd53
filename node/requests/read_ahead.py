"""Reads a produce stream's requests ahead of their responses, and hands them out in groups.

Every Raft entry costs all nodes far more CPU time than a small request does, so the size of the groups
decides a stream's rate. A group is due when every earlier request has its response, or when it is large.

No timer is needed. A caller that waits for each response has nothing unanswered, so its request is due at
once. For a caller that sends ahead, the next group grows while the previous one is replicated, and also while
its responses are written. Writing takes as long as reading, so each group is larger than the one before.
"""

from __future__ import annotations

import asyncio
from collections.abc import Callable
from typing import Final, Self

from quorumlog.node.base.signal import Signal
from quorumlog.node.requests.call import CallerGone, StreamCall
from quorumlog.node.requests.request_budget import RequestBudget
from quorumlog.proto.pipeline import GROUP_FULL_BYTES, GROUP_REQUESTS_MAX
from quorumlog.proto.tasks import spawn
from quorumlog.raft.proposals import PIPELINE_BYTES

# Requests without a response: one group is read, one is replicated, and one is answered.
WINDOW_REQUESTS: Final = 3 * GROUP_REQUESTS_MAX
# The same while memory is scarce. It still keeps the disk and the network busy with large requests. A client
# with a quota gets one instead, because its requests may stay for minutes.
_SCARCE_WINDOW_REQUESTS: Final = 64


class ReadAhead:
    """The requests of one stream. It reads while it is entered as a context manager.

    The listener charges each request to the budget until its response. Groups form only from spare memory,
    so that streams which wait for a quota or a leader leave enough for other calls.
    """

    _reader: asyncio.Task[None]

    def __init__(
        self, call: StreamCall, memory: RequestBudget, has_quota: Callable[[], bool] = lambda: False
    ) -> None:
        self._has_quota = has_quota
        self._call = call
        self._memory = memory
        self._group: list[bytes] = []
        self._group_bytes = 0
        self._last_size = 0
        self._unanswered = 0  # of the requests that were handed out
        self._has_ended = False
        self._error: BaseException | None = None
        self._due = Signal()
        self._may_read = Signal()

    def __enter__(self) -> Self:
        self._reader = spawn(self._read())
        self._reader.add_done_callback(self._reading_ended)
        return self

    def __exit__(self, *_: object) -> None:
        self._has_ended = True
        self._reader.cancel()
        self._group = []

    @property
    def is_idle(self) -> bool:
        """Whether the stream is being read, and every request so far has its response."""
        return not (self._unanswered or self._group or self._has_ended)

    @property
    def may_hold_up_others(self) -> bool:
        """Whether others wait for the memory of requests that may be waiting for a quota."""
        return bool(self._unanswered) and self._memory.is_wanted(self._last_size) and self._has_quota()

    def add(self, raw: bytes) -> None:
        """Add a request that was read from the stream to the next group."""
        self._group.append(raw)
        self._last_size = len(raw)
        self._group_bytes += len(raw)
        if self._due.is_awaited and self._is_due():
            self._due.fire()

    async def take(self) -> list[bytes]:
        """Return the next group when it is due. After the last, return [], or raise why reading failed."""
        while not self._is_due():
            await self._due.wait(self._due.count)
        if not self._group and self._error is not None:
            raise self._error
        group, self._group, self._group_bytes = self._group, [], 0
        self._unanswered += len(group)
        self._may_read.fire()
        return group

    def count_bypassed(self) -> None:
        """Count a request that the handler has received in another way. It needs `answered`, too."""
        self._unanswered += 1

    def answered(self, count: int = 1) -> None:
        """Note that the responses to some requests have been written."""
        self._unanswered -= count
        if self._group and not self._unanswered:
            self._due.fire()
        if self._may_read.is_awaited and self._has_capacity():
            self._may_read.fire()

    def abandon(self) -> None:
        """Hand out no more requests, because their responses could not be written."""
        self.__exit__()
        self._due.fire()

    async def _read(self) -> None:
        while (raw := await self._call.read()) is not None:
            self.add(raw)
            del raw  # an idle stream would keep it, outside the request budget
            while not self._has_capacity():
                await self._may_read.wait(self._may_read.count)

    def _reading_ended(self, reader: asyncio.Task[None]) -> None:
        error = CallerGone() if reader.cancelled() else reader.exception()
        if not self._has_ended:
            self._has_ended, self._error = True, error
            self._due.fire()

    def _is_due(self) -> bool:
        if self._has_ended or not self._group:
            return self._has_ended
        return not self._unanswered or self._group_bytes >= PIPELINE_BYTES or not self._has_capacity()

    def _has_capacity(self) -> bool:
        """Return whether another request may be read."""
        count = len(self._group)
        if not self._memory.has_spare(self._last_size):
            return not count and self._unanswered < (1 if self._has_quota() else _SCARCE_WINDOW_REQUESTS)
        is_full = count >= GROUP_REQUESTS_MAX or self._group_bytes >= GROUP_FULL_BYTES
        return not is_full and count + self._unanswered < WINDOW_REQUESTS
