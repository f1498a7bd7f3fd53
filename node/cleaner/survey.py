"""Survey: reads the log and the replicated state into the planner's Facts.

Other requests go on meanwhile, so facts may be outdated when they are used. Starts only rise, and the entries
that carry out a plan are refused if an archive has changed since.
"""

from __future__ import annotations

import asyncio
from bisect import bisect_left
from collections import defaultdict
from collections.abc import Iterator, Sequence
from contextlib import suppress
from itertools import pairwise
from typing import Final

from quorumlog.node.cleaner import planner
from quorumlog.node.cleaner.facts import Backlog, Facts, File, Run, Segment, TopicFacts, Usage
from quorumlog.node.config.retention_limits import RetentionLimits
from quorumlog.node.machine.topics import UNLIMITED, Topic, TopicSettings
from quorumlog.node.raft_group.raft_group import RaftGroup
from quorumlog.storage.archive.archive import archive_file
from quorumlog.storage.archive.archived_topic import NOT_ARCHIVED
from quorumlog.storage.errors import Damaged, NotHere, OutOfLog
from quorumlog.storage.rewinds import rewound_ms
from quorumlog.storage.view import SealedView

# Bounds of `Facts.front`, besides planner.STEP_BYTES. A run takes 150 bytes of memory.
FRONT_SEGMENTS: Final = 256
FRONT_RUNS: Final = 100_000
# How much of `Facts.usage` one look renews: a segment takes 0.1 ms of the event loop, a run 2 us.
USAGE_SEGMENTS: Final = 32
USAGE_RUNS: Final = 5_000
_TURN: Final = 50  # topics or files, between two turns of the event loop


class Survey:
    """See the module. It remembers what it has read of files, which never change."""

    def __init__(self, raft_group: RaftGroup) -> None:
        self.problems: list[str] = []  # what the last look could not read
        self._consensus = raft_group.consensus
        self._machine = raft_group.machine
        self._log = raft_group.log
        self._rewinds = tuple(self._machine.clock_changes.rewinds)  # that the remembered times follow
        self._segments: dict[int, Segment] = {}  # the last front, by base
        self._usage: dict[int, Usage] = {}  # by base
        self._usage_base = 0  # the next one to renew
        self._files: dict[int, File] = {}
        self._origins: dict[int, tuple[int, int]] = {}  # of these: topic id, and its `redacted_through` then
        self._logged_from: dict[int, tuple[int, Sequence[int]]] = {}  # by topic id, with its archive's index
        self._backlogs: dict[int, tuple[tuple[int, TopicSettings], Backlog]] = {}  # with what they depend on

    async def look(self, limits: RetentionLimits) -> Facts:
        """Return the facts, without those of limits: see `look_at_limits`."""
        machine, log, now_ms = self._machine, self._log, self._consensus.retention_time_ms
        self.problems = []
        if self._rewinds != (rewinds := tuple(machine.clock_changes.rewinds)):
            self._rewinds, self._segments, self._files, self._backlogs = rewinds, {}, {}, {}
        bases = log.bases
        first = bisect_left(bases, machine.log_start, hi=len(bases) - 1)
        facts = Facts(
            now_ms,
            limits,
            machine.feature_level,
            log_start=bases[first],
            active_base=bases[-1],
            log_bytes=log.size_bytes - sum(map(log.size_of, bases[:first])),
            free_bytes=log.free_bytes + log.reserve_bytes,
            purges=sorted(set(self._purges(now_ms - int(limits.reclaim_within_s * 1000)))),
            archived_at=machine.archives.changed_at,
            looks_at_limits=False,
        )
        if planner.uses_segments(facts):
            facts.front = await self._front(bases[first : first + 2 * FRONT_SEGMENTS])
            facts.usage = await self._renewed_usage(bases[first:])
        facts.topics = await self._topics({run.topic_id for each in facts.front for run in each.runs})
        facts.files = await self._intact_files(facts)
        await self._add_backlogs(facts)
        return facts

    async def look_at_limits(self, facts: Facts) -> None:
        """Add what the limits of topics, and the age limit of the log, depend on."""
        facts.looks_at_limits = True
        age_ms = int((facts.limits.age_s or 0) * 1000)
        for topic in facts.topics.values():
            settings, partitions = topic.settings, range(len(topic.starts))
            is_archived = bool(age_ms and topic.archived.files and not settings.is_compacted)
            if not (settings.retention_ms or settings.retention_bytes or is_archived):
                continue
            with suppress(Damaged, NotHere):  # a corrupt file has raised its own alarm, and is repaired
                if settings.retention_ms:
                    topic.young_from = await self._young_from(topic, facts.now_ms - settings.retention_ms)
                if is_archived:
                    topic.log_young_from = await self._young_from(topic, facts.now_ms - age_ms)
                if settings.retention_bytes:
                    topic.shares = [await self._shares(topic, partition) for partition in partitions]

    def unremoved(self) -> dict[int, int]:
        """Return by topic id how far the redactions are gone from replaced files that are still here."""
        through: dict[int, int] = {}
        for sum_ in self._log.archive.differences.unlisted & self._origins.keys():
            topic_id, index = self._origins[sum_]
            through[topic_id] = min(index, through.get(topic_id, index))
        return through

    def _purges(self, deleted_before_ms: int) -> Iterator[int]:
        redactions = self._machine.redactions
        for hidden in redactions.topics.values():
            yield from (hidden.oldest.raft_index, hidden.raft_index)
        if redactions.deleted_before and redactions.deleted_ms <= deleted_before_ms:
            yield redactions.deleted_before

    def _times(self, view: SealedView) -> tuple[int, int]:
        """Return the first and last append time of a file. One that spans a rewind was written after it."""
        first_ms, last_ms, index = view.first_append_time_ms, view.last_append_time_ms, view.next_base - 1
        return rewound_ms(self._rewinds, index, first_ms), rewound_ms(self._rewinds, index, last_ms)

    # Segments

    async def _front(self, bases: Sequence[int]) -> list[Segment]:
        front: list[Segment] = []
        size = runs = 0
        for base, next_base in pairwise(bases):
            segment = self._segments.get(base) or await self._segment(base)
            if segment is None:
                break
            has_state = self._log.has_state(next_base)
            if segment.is_boundary and not has_state:
                self._log.miss_state(next_base)  # no peer may have it: the next state will do, too
            front.append(segment._replace(is_boundary=has_state))
            self._segments[base] = segment
            size, runs = size + segment.size, runs + len(segment.runs)
            if has_state and (
                size >= planner.STEP_BYTES or len(front) >= FRONT_SEGMENTS or runs >= FRONT_RUNS
            ):
                break
        self._segments = {each.base: self._segments[each.base] for each in front}
        return front

    async def _segment(self, base: int) -> Segment | None:
        """Return None if the segment's view is not on disk yet, or corrupt, or was dropped meanwhile."""
        await asyncio.sleep(0)
        if not self._log.has_view(base):
            return None
        try:
            view = self._log.open_view(base)
            runs = [Run(*key, end, size) for key, end, size in view.ends()]
        except Damaged as damage:
            self.problems.append(f"{damage.file} is corrupt")
            return None
        times = self._times(view)
        return Segment(base, view.next_base, self._log.size_of(base), *times, runs, view.is_before_state)

    async def _renewed_usage(self, bases: Sequence[int]) -> list[Usage]:
        first, runs = bisect_left(bases, self._usage_base), 0
        for base in bases[first : first + USAGE_SEGMENTS]:
            segment = self._segments.get(base) or await self._segment(base)
            self._usage_base = base + 1 if base < bases[-1] else 0
            if segment is not None:
                needed = sum(run.size * self._copies_of(run, base) for run in segment.runs)
                self._usage[base] = Usage(segment.next_base, segment.size, needed)
                if (runs := runs + len(segment.runs)) >= USAGE_RUNS:
                    break
        usage = []
        for base in bases:
            if base not in self._usage:
                break
            usage.append(self._usage[base])
        while self._usage and (oldest := next(iter(self._usage))) < bases[0]:
            del self._usage[oldest]
        return usage

    def _copies_of(self, run: Run, base: int) -> int:
        """Return how often a move would copy the run: for its topic, and for the topic's undo."""
        topic = self._machine.topics.with_id(run.topic_id)
        if topic is None or run.end <= topic.partitions[run.partition].start_offset:
            return 0
        archived = self._machine.archives.topics.get(run.topic_id, NOT_ARCHIVED)
        return sum(each.next_base <= base for each in (archived, archived.before) if each)

    # Topics

    async def _topics(self, in_front: set[int]) -> dict[int, TopicFacts]:
        machine = self._machine
        wanted = in_front | machine.archives.topics.keys() | machine.redactions.topics.keys()
        found: dict[int, TopicFacts] = {}
        for topic in [
            each for each in machine.topics if each.topic_id in wanted or each.settings != UNLIMITED
        ]:
            if len(found) % _TURN == 0:
                await asyncio.sleep(0)
            if machine.topics.with_id(topic.topic_id) is not None:
                found[topic.topic_id] = self._topic(topic)
        self._logged_from = {each: known for each, known in self._logged_from.items() if each in found}
        return found

    def _topic(self, topic: Topic) -> TopicFacts:
        topic_id, partitions, views = topic.topic_id, topic.partitions, self._machine.views
        archived = self._machine.archives.topics.get(topic_id, NOT_ARCHIVED)
        index, logged_from = self._logged_from.get(topic_id, (0, ()))
        if index != archived.raft_index:
            logged_from = ()
            with suppress(Damaged):
                numbers = range(len(partitions))
                logged_from = [
                    views.offset_at_segment(topic_id, each, archived.next_base) for each in numbers
                ]
                self._logged_from[topic_id] = archived.raft_index, logged_from
        return TopicFacts(
            topic_id,
            topic.name,
            [each.start_offset for each in partitions],
            [each.next_offset for each in partitions],
            topic.settings,
            archived,
            self._machine.redactions.topics.get(topic_id),
            logged_from,
        )

    async def _intact_files(self, facts: Facts) -> dict[int, File]:
        archive = self._log.archive
        for sum_ in self._origins.keys() - archive.here:
            self._files.pop(sum_, None)
            del self._origins[sum_]
        for topic in facts.topics.values():
            for archived in filter(None, (topic.archived, topic.archived.before)):
                for sum_, size in zip(archived.files, archived.sizes, strict=True):
                    if sum_ not in self._files:
                        with suppress(Damaged, NotHere):
                            self._files[sum_] = self._file(sum_, size)
                            self._origins[sum_] = topic.topic_id, archived.redacted_through
                        await asyncio.sleep(0)
        if not (fenced := self._log.fenced):
            return self._files
        return {sum_: file for sum_, file in self._files.items() if archive_file(sum_) not in fenced}

    def _file(self, sum_: int, size: int) -> File:
        view = self._log.archive.open(sum_).view
        ends = tuple(end for _, end in view.partitions())
        return File(sum_, size, ends, *self._times(view), view.next_base)

    async def _add_backlogs(self, facts: Facts) -> None:
        """Count what compacted topics have got. Each segment is opened once for all of them."""
        known, self._backlogs = self._backlogs, {}
        topics = [topic for topic in facts.topics.values() if topic.settings.is_compacted]
        waiting = defaultdict[int, list[TopicFacts]](list)  # by the next segment to count
        for topic in topics:
            key, backlog = known.get(topic.topic_id, (None, None))
            if backlog is None or key != _depends_on(topic) or backlog.next_base < facts.log_start:
                backlog = Backlog(max(topic.archived.next_base, facts.log_start))
            topic.backlog = backlog
            waiting[backlog.next_base].append(topic)
        while waiting:
            base = min(waiting)
            with suppress(Damaged, OutOfLog):
                for topic in self._counted(base, waiting.pop(base), facts.now_ms):
                    assert topic.backlog is not None
                    waiting[topic.backlog.next_base].append(topic)
            await asyncio.sleep(0)
        self._backlogs = {each.topic_id: (_depends_on(each), each.backlog) for each in topics if each.backlog}

    def _counted(self, base: int, topics: Sequence[TopicFacts], now_ms: int) -> Iterator[TopicFacts]:
        """Add a segment to the backlogs of the topics for which it is old enough, and yield these."""
        if not self._log.has_view(base):
            return
        view = self._log.open_view(base)
        first_ms, last_ms = self._times(view)
        for topic in topics:
            if last_ms <= now_ms - topic.settings.min_compaction_lag_ms:
                assert topic.backlog is not None
                size = sum(view.body_bytes(topic.topic_id, each) for each in range(len(topic.starts)))
                since_ms = topic.backlog.since_ms or (first_ms if size else 0)
                topic.backlog = Backlog(view.next_base, topic.backlog.size + size, since_ms)
                yield topic

    # Limits

    async def _young_from(self, topic: TopicFacts, old_until_ms: int) -> list[int]:
        """Return by partition the first offset that was appended after that time."""
        offsets = []
        for partition, (start, end) in enumerate(zip(topic.starts, topic.ends, strict=True)):
            if start < end:
                found = self._machine.views.offset_at_time(topic.topic_id, partition, old_until_ms + 1)
                await asyncio.sleep(0)
            offsets.append(min(end, found[0]) if start < end and found else end)
        return offsets

    async def _shares(self, topic: TopicFacts, partition: int) -> list[tuple[int, int]]:
        shares: list[tuple[int, int]] = []
        offset = topic.starts[partition]
        while offset < topic.ends[partition]:
            size, end = self._machine.views.segment_share(topic.topic_id, partition, offset)
            if end <= offset:  # the topic was deleted meanwhile
                return []
            shares.append((size, end))
            offset = end
            await asyncio.sleep(0)
        return shares


def _depends_on(topic: TopicFacts) -> tuple[int, TopicSettings]:
    return topic.archived.raft_index, topic.settings
