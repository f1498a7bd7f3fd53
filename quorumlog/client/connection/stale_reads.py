"""Decides whether reads may be served by a stale node: one that lags or has lost contact with the leader.

Read requests normally set `require_current`, so a stale node refuses them and the client tries another node.
After a refusal, the client polls all nodes. While none is up to date, typically because quorum is lost, the
client allows stale reads and logs a warning. A node that is too busy to tell counts as up to date.

That suits a reader that follows a topic, because it gets the missing records later. A lookup of the newest
record or of the end has no later: its caller would take an old result for final. So its target has
`needs_current`, and it is never allowed to be stale.
"""

from __future__ import annotations

import asyncio
import logging
import math
import time
from collections import deque
from collections.abc import Awaitable, Callable
from typing import Any, Final
from weakref import WeakKeyDictionary

from quorumlog.client.base import errors
from quorumlog.client.connection.endpoints import Target
from quorumlog.client.connection.link import ResponseStream
from quorumlog.proto import service_pb2
from quorumlog.proto.protocol import STALENESS_MS
from quorumlog.proto.records_private_pb2 import ConsumeRecordsRequest
from quorumlog.proto.tasks import Background

log = logging.getLogger("quorumlog.client")

READS: Final = frozenset(
    getattr(service_pb2, name)
    for name, message in service_pb2.DESCRIPTOR.message_types_by_name.items()
    if "require_current" in message.fields_by_name
) | {ConsumeRecordsRequest}
_POLL_S: Final = 0.5  # also before the first poll: nodes recover from a common pause sooner
_POLL_TIMEOUT_S: Final = 2.0
_IDLE_S: Final = 15.0  # the watch ends this long after the last read, or it would keep a dropped client alive
_WARN_S: Final = 60.0
_REFUSALS_KEPT: Final = 1_000  # enough for the last attempts of many concurrent reads


def is_stale_refusal(error: errors.QuorumlogError) -> bool:
    """Return whether a node refused a read because it is stale."""
    return isinstance(error, errors.NotCaughtUp) and STALENESS_MS in error.metadata


class StaleReads:
    """Allows a client to read from stale nodes, but only while no up-to-date node is reachable."""

    def __init__(
        self, why_stale: Callable[[float], Awaitable[str]], tasks: Background, request_timeout_s: float
    ) -> None:
        """Disallow stale reads until `why_stale` gives a reason why no node is up to date."""
        self._first_poll_s = min(_POLL_S, request_timeout_s / 12)
        self._poll_timeout_s = min(_POLL_TIMEOUT_S, request_timeout_s / 6)
        self._why_stale = why_stale
        self._tasks = tasks
        self._reason = ""  # set while stale reads are allowed
        self._streams: WeakKeyDictionary[ResponseStream, None] = WeakKeyDictionary()  # see opened()
        self._refusals: deque[errors.Attempt] = deque(maxlen=_REFUSALS_KEPT)
        self._watch: asyncio.Task[None] | None = None
        self._read_s = self._warned_s = -math.inf

    def prepare(self, request: Any, target: Target) -> None:
        """Make a read request require an up-to-date node. While stale reads are allowed, warn instead."""
        if type(request) not in READS:
            return
        self._read_s = time.monotonic()
        request.require_current = target.needs_current or not (self._reason or target.accepts_stale)
        if request.require_current or self._read_s < self._warned_s + _WARN_S:
            return
        is_linearizable = getattr(request, "consistency", None) == service_pb2.CONSISTENCY_LINEARIZABLE
        if is_linearizable or getattr(request, "linearizable", False):
            return  # it fails instead
        self._warned_s = self._read_s
        cause = self._reason or f"the selected node at {target.address} is lagging or has no leader"
        log.warning("reads may be stale: %s. See `quorumlog cluster status`", cause)

    def opened(self, stream: ResponseStream) -> None:
        """Remember a stream that may read stale data, so that it reconnects once a node is up to date."""
        if self._reason:
            self._streams[stream] = None

    def explained(self, error: errors.Unavailable) -> errors.Unavailable:
        """Return the error of a read with `needs_current`. If a stale node could serve it, say how.

        The last attempt may have gone to a node that is down, or may have been cut short by the deadline.
        """
        stale = next((each for each in reversed(error.attempts) if each in self._refusals), None)
        if stale is None:
            return error
        explained = errors.NotCaughtUp(
            f"no node that this read may use is current, so its result could be outdated: {stale.cause}; "
            'to read what the node has, pass consistency="committed"',
            attempts=tuple({each.address: each for each in error.attempts}.values()),
            metadata=error.metadata,
        )
        explained.answered = True
        return explained

    def refused(self, error: errors.QuorumlogError) -> None:
        """Start polling for an up-to-date node, because a stale node has refused a read."""
        self._refusals += error.attempts
        if self._watch is None or self._watch.done():
            self._watch = self._tasks.start(self._wait_for_current_node())

    async def _wait_for_current_node(self) -> None:
        try:
            await asyncio.sleep(self._first_poll_s)
            while reason := await self._why_stale(_POLL_TIMEOUT_S if self._reason else self._poll_timeout_s):
                if time.monotonic() > self._read_s + _IDLE_S:
                    return
                self._reason = reason
                await asyncio.sleep(_POLL_S)
            if self._reason:
                log.info("a node is in contact with a quorum again; reads are up to date")
                self._warned_s = -math.inf
        finally:
            self._reason = ""
            for stream in list(self._streams):
                stream.cancel()
            self._streams.clear()
