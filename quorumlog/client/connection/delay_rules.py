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
        self._level = 0  # a feature level never falls
        self._retentions: dict[str, tuple[float, int]] = {}  # by topic: when it was read, and its value

    async def require_timers(self, what: str, deadline: Deadline | None = None) -> None:
        """Raise Unsupported at level 7, where a cluster of the last release would ignore a delay."""
        if not await self._has(Feature.JOB_TIMERS, deadline):
            raise errors.Unsupported(upgrade_advice(what, Feature.JOB_TIMERS.level, self._level))

    async def check_choice(self, choice: service_pb2.WaitingChoice) -> None:
        """Raise Unsupported for "keep" at level 8, where a leader of the last release would drop the jobs."""
        if choice == service_pb2.WAITING_KEEP and not await self._has(Feature.WAITING_JOBS, None):
            what = "keeping waiting jobs"
            raise errors.Unsupported(upgrade_advice(what, Feature.WAITING_JOBS.level, self._level))

    async def _has(self, feature: Feature, deadline: Deadline | None) -> bool:
        if not feature.is_in(self._level):
            request = service_pb2.StatusRequest(local=True)
            self._level = (await self._call(request, to_leader=True, deadline=deadline)).feature_level
        return feature.is_in(self._level)

    async def check(self, topic: str, delay_ms: int, deadline: Deadline | None = None) -> None:
        """Raise InvalidRequest if a leader of the last release could delete the job. Raises UnknownTopic."""
        if Feature.WAITING_JOBS.is_in(self._level):
            return
        read_s, retention_ms = self._retentions.get(topic, (float("-inf"), 0))
        if 0 < retention_ms <= delay_ms or time.monotonic() - read_s >= _VALID_S:
            request = service_pb2.DescribeTopicRequest(name=topic, consistency="CONSISTENCY_LINEARIZABLE")
            retention_ms = (await self._call(request, deadline=deadline)).topic.settings.retention_ms
            self._retentions[topic] = time.monotonic(), retention_ms
        if 0 < retention_ms <= delay_ms and not await self._has(Feature.WAITING_JOBS, deadline):
            problem = f"topic {topic} retains records for {retention_ms / 1000:g} s"
            raise errors.InvalidRequest(
                f"delay: {problem}, so it would delete the job before it is due in {delay_ms / 1000:g} s",
                hint=f"raise the topic's retention, or the feature level to {Feature.WAITING_JOBS.level}",
            )
