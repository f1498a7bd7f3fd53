"""Finds the offsets at which the age and size limits cut each partition."""

from __future__ import annotations

from collections.abc import Sequence
from functools import partial
from typing import TypeAlias

from quorumlog.node.cleaner.facts import Facts, TopicFacts
from quorumlog.node.machine.topics import Topic
from quorumlog.node.raft_group.raft_group import RaftGroup
from quorumlog.node.raft_group.reader import TopicPartition
from quorumlog.node.raft_group.refusal import Refusal
from quorumlog.node.raft_group.yield_budget import yield_now
from quorumlog.storage.errors import StorageError

# Caches the offset and append time of each partition's first unexpired record, keyed by all its inputs.
_Unexpired: TypeAlias = dict[tuple[object, ...], dict[int, tuple[int, int]]]


class LimitSurvey:
    """Finds the offsets at which the age and size limits trim each partition.

    It uses the catalogue, and reads a file only when a partition's oldest record has expired.
    """

    def __init__(self, raft_group: RaftGroup) -> None:
        self._machine = raft_group.machine
        self._reader = raft_group.reader
        self._lookups = raft_group.lookups
        self._unexpired: _Unexpired = {}
        self._now_ms = 0

    async def add_to(self, facts: Facts) -> list[str]:
        """Add the offsets to the facts. Return a problem for each topic whose limits could not be checked."""
        known = self._unexpired if facts.now_ms >= self._now_ms else {}
        self._unexpired, self._now_ms, problems = {}, facts.now_ms, []
        log_age_ms = int((facts.limits.age_s or 0) * 1000)
        for each in facts.topics.values():
            if (topic := self._machine.topics.with_id(each.topic_id)) is None:
                continue
            try:
                if each.settings.retention_bytes:
                    each.sized_from = await self._sized_from(each)
                if each.settings.retention_ms:
                    each.young_from = await self._young_from(topic, each, each.settings.retention_ms, known)
                if log_age_ms and each.archived.files and not each.settings.is_compacted:
                    each.log_young_from = await self._young_from(topic, each, log_age_ms, known)
            except (StorageError, Refusal) as error:
                problems.append(f"topic {each.name}: retention is not applied: {error}")
        return problems

    async def _sized_from(self, facts: TopicFacts) -> Sequence[int]:
        offset_indexes, size, offsets = self._machine.offset_indexes, facts.settings.retention_bytes, []
        for number, (start, end) in enumerate(zip(facts.starts, facts.ends, strict=True)):
            if start < end:
                await yield_now()
                lookup = partial(offset_indexes.start_keeping, facts.topic_id, number, start, size)
                start = await self._reader.look_up(lookup)
            offsets.append(min(start, end))
        return offsets

    async def _young_from(
        self, topic: Topic, facts: TopicFacts, age_ms: int, known: _Unexpired
    ) -> Sequence[int]:
        key = topic.topic_id, topic.thinned_at, age_ms, *self._machine.clock_changes.rewinds
        unexpired = self._unexpired[key] = known.get(key, {})
        since_ms, offsets = self._now_ms - age_ms + 1, []
        for number, (start, end) in enumerate(zip(facts.starts, facts.ends, strict=True)):
            offset, time_ms = unexpired.get(number, (start, 0))
            if start < end and time_ms < since_ms:
                await yield_now()
                unexpired[number] = await self._lookups.offset_at_time(
                    TopicPartition(topic, number), since_ms, or_earlier=True
                )
                offset, _ = unexpired[number]
            offsets.append(min(max(start, offset), end))
        return offsets
