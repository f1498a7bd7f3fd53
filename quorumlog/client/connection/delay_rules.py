"""DelayRules: what a delayed job needs of the cluster and of its topic."""

from __future__ import annotations

import time
from collections.abc import Awaitable, Callable
from typing import Any, Final

from quorumlog.client.base import errors
from quorumlog.proto import service_pb2
from quorumlog.proto.deadline import Deadline
from quorumlog.proto.features import Feature, upgrade_advice

_VALID_S: Final = 10.0


class DelayRules:
    """Refuses a delayed job that the cluster would run early, or delete before it is due."""

    def __init__(self, call: Callable[..., Awaitable[Any]]) -> None:
        self._call = call
        self._has_timers = False  # a feature level never falls
        self._retentions: dict[str, tuple[float, int]] = {}  # by topic: when it was read, and its value

    async def require_timers(self, what: str, deadline: Deadline | None = None) -> None:
        """Raise Unsupported at level 7, where a cluster of the last release would ignore a delay."""
        if not self._has_timers:
            request = service_pb2.StatusRequest(local=True)
            level = (await self._call(request, to_leader=True, deadline=deadline)).feature_level
            if not Feature.JOB_TIMERS.is_in(level):
                raise errors.Unsupported(upgrade_advice(what, Feature.JOB_TIMERS.level, level))
            self._has_timers = True

    async def check(self, topic: str, delay_ms: int, deadline: Deadline | None = None) -> None:
        """Raise InvalidRequest if the topic's retention is shorter than the delay. Raises UnknownTopic."""
        read_s, retention_ms = self._retentions.get(topic, (float("-inf"), 0))
        if 0 < retention_ms <= delay_ms or time.monotonic() - read_s >= _VALID_S:
            request = service_pb2.DescribeTopicRequest(name=topic, consistency="CONSISTENCY_LINEARIZABLE")
            retention_ms = (await self._call(request, deadline=deadline)).topic.settings.retention_ms
            self._retentions[topic] = time.monotonic(), retention_ms
        if 0 < retention_ms <= delay_ms:
            problem = f"topic {topic} retains records for {retention_ms / 1000:g} s"
            raise errors.InvalidRequest(
                f"delay: {problem}, so it would delete the job before it is due in {delay_ms / 1000:g} s",
                hint="raise the topic's retention",
            )
