"""Carries out a redaction on the leader: of records by their positions, or of all records of a key.

Both erase the records first, then cancel their jobs, and then erase their copies. A redaction takes one entry
for each partition, so a failure can leave it incomplete. Repeating it does the rest.
"""

from __future__ import annotations

import asyncio
from collections import defaultdict
from collections.abc import Callable, Collection, Iterable, Mapping, Sequence
from functools import partial
from typing import Final

from quorumlog.node.base.leadership import Leadership
from quorumlog.node.base.refusal import Refusal
from quorumlog.node.config.node_config import Limits
from quorumlog.node.logs.audit import audit
from quorumlog.node.machine.machine import LogMachine
from quorumlog.node.machine.topics import Topic
from quorumlog.node.raft_group.raft_group import RaftGroup
from quorumlog.node.reading.selection import TopicPartition
from quorumlog.node.requests.call import Call
from quorumlog.node.service.group.queue.control import JobControl
from quorumlog.node.service.letter_search import (
    appended_ms,
    dead_letters_of,
    is_copy_from,
    topics_with_hidden_jobs,
    topics_with_letters,
)
from quorumlog.node.service.redaction import (
    ENTRIES_IN_FLIGHT,
    MAX_KEY_VALUES,
    hidden_remains,
    offsets_of_key,
    offsets_to_redact,
)
from quorumlog.node.service.tombstones import append_tombstones, refuse_if_deleted
from quorumlog.node.tiering.custody import Custody
from quorumlog.proto import entry_pb2, service_pb2
from quorumlog.proto.deadline import Deadline
from quorumlog.proto.reason import Reason
from quorumlog.proto.records_pb2 import Record

_MANIFEST_S: Final = 3.0  # how long a redaction waits until the bucket of tiered storage has it
_AUDITED_OFFSETS: Final = 1_000  # a key may have a million values
_COPY_SEARCHES_MAX: Final = 8  # a key that is still written could keep getting new copies


class Redactor:
    """Serves one request. `raft_index` and `warnings` are for its response.

    The key itself is personal data, so it is in no entry, audit event or message.
    """

    def __init__(
        self,
        raft_group: RaftGroup,
        jobs: JobControl,
        custody: Custody | None,
        limits: Limits,
        call: Call,
        left_s: float,
    ) -> None:
        self.raft_index = 0
        self.warnings: list[str] = []
        self._raft_group = raft_group
        self._machine = raft_group.machine
        self._reader = raft_group.reader
        self._jobs = jobs
        self._custody = custody
        self._limits = limits
        self._call = call
        self._deadline = Deadline.after(left_s, asyncio.get_running_loop().time)
        self._redacted = defaultdict[tuple[int, int], set[int]](set)  # by topic id and partition
        self._unannounced: set[int] = set()  # topic ids

    async def redact_positions(self, topic: Topic, records: Sequence[service_pb2.PartitionOffset]) -> None:
        """Erase some records of a topic, and their dead letters."""
        for each in records:  # a mistake in one must not leave the others redacted
            place = self._reader.place(topic.name, each.partition, topic.topic_id)
            self._reader.check_offset(place, max(each.offset, place.partition.start_offset))
        redacted: dict[int, set[int]] = {}
        since_ms = self._machine.time_ms
        for each in records:
            place = self._reader.place(topic.name, each.partition, topic.topic_id)
            archived_at = self._archived_at(topic)
            offsets = await offsets_to_redact(self._raft_group, place, each.offset, self._warn)
            since_ms = min(since_ms, await appended_ms(self._raft_group, place, offsets[0]))
            await self._redact(place, offsets, archived_at)
            redacted.setdefault(each.partition, set()).update(offsets)
        await self._announce(topic)
        await self._jobs.cancel_redacted(topic, redacted)
        await self._erase_letters(topic, redacted, since_ms)

    async def _erase_letters(self, topic: Topic, redacted: Mapping[int, set[int]], since_ms: int) -> None:
        """Redact the dead letters of these offsets, whose records were appended from `since_ms` on."""
        searches = [(topic, redacted)]
        for source, wanted in searches:  # a dead letter can be a job that has dead letters of its own
            found: dict[int, dict[int, set[int]]] = {}
            async for place, offsets in dead_letters_of(self._raft_group, source, wanted, since_ms):
                await self._redact(place, offsets, self._archived_at(place.topic))
                found.setdefault(place.topic.topic_id, {}).setdefault(place.number, set()).update(offsets)
            for letters in filter(None, map(self._machine.topics.with_id, found)):
                await self._announce(letters)
                searches.append((letters, found[letters.topic_id]))

    async def redact_key(self, topic: Topic, key: bytes, *, tombstone: bool | None) -> int:
        """Erase a key's records and their copies. Return the number of those in the topic itself.

        `tombstone`: whether to leave tombstones; None if the caller has not chosen. The count omits the
        tombstones that new ones replace, so that a repeated call returns 0.
        """
        # A deposed leader would miss the newest records, and might have no entry to propose.
        await Leadership(self._raft_group.consensus).confirm(self._deadline.left_s / 2)
        self.raft_index = self._machine.applied_index
        since_ms, tombstoned = self._machine.time_ms, None
        if tombstone is None:
            await refuse_if_deleted(self._raft_group, topic, key)
        elif tombstone:
            tombstoned = await append_tombstones(
                self._raft_group, topic, key, self._call, self._limits, self._deadline
            )
            self.raft_index = tombstoned.raft_index
        replaced = {} if tombstoned is None else tombstoned.replaced

        def is_wanted(record: Record) -> bool:
            nonlocal since_ms
            since_ms = min(since_ms, record.append_time_ms)
            return tombstoned is None or tombstoned.precedes(record)

        # In the order in which a queue copies a job, so that none slips from a later search to an earlier.
        await self._erase_copies(topic, key, topics_with_hidden_jobs)
        erased = await self._erase(topic, key, is_wanted, replaced.values())
        await self._erase_copies(topic, key, topics_with_letters)
        if erased:  # the letter of an oversized record has no key, but its error text can quote the record
            await self._erase_letters(topic, erased, since_ms)
        uncounted = {
            (each.partition, each.offset) for each in replaced.values() if not each.HasField("value")
        }
        return sum((number, offset) not in uncounted for number in erased for offset in erased[number])

    async def _erase_copies(
        self, topic: Topic, key: bytes, holders: Callable[[LogMachine], Iterable[Topic]]
    ) -> None:
        for _ in range(_COPY_SEARCHES_MAX):  # a queue may have copied a copy while it was being searched for
            if not await self._erase_copies_in(holders(self._machine), topic, key):
                break

    async def _erase_copies_in(self, others: Iterable[Topic], topic: Topic, key: bytes) -> int:
        """Return the number of partitions that had copies."""
        count = 0
        for other in others:
            if other.topic_id == topic.topic_id:
                continue
            try:
                count += len(await self._erase(other, key, partial(is_copy_from, topic.name)))
            except Refusal:
                if self._machine.topics.with_id(other.topic_id) is not None:  # else its deletion erases them
                    raise
        return count

    async def _erase(
        self, topic: Topic, key: bytes, is_wanted: Callable[[Record], bool], seen: Collection[Record] = ()
    ) -> Mapping[int, set[int]]:
        """Redact the wanted records of a key in one topic, cancel their jobs, and return their offsets.

        If a compaction has just removed all of them, it redacts those `seen` before, to erase the undo files.
        """
        erased = defaultdict[int, set[int]](set)
        try:
            is_complete = False
            while not is_complete:
                archived_at = self._archived_at(topic)
                found = await offsets_of_key(self._raft_group, topic, key, is_wanted, self._warn)
                found = found or {each.partition: [each.offset] for each in seen}
                is_complete = await self._redact_found(topic, found, archived_at, erased)
        except Refusal:
            await self._jobs.cancel_redacted(topic, erased)  # a repeated call no longer finds these
            raise
        await self._announce(topic)
        await self._jobs.cancel_redacted(topic, erased)
        return erased

    async def _redact_found(
        self,
        topic: Topic,
        found: Mapping[int, Sequence[int]],
        archived_at: int,
        erased: defaultdict[int, set[int]],
    ) -> bool:
        """Redact what a search has found, and add it to `erased`. Return False if it must be repeated."""
        remains = hidden_remains(self._machine, topic)

        async def redact(number: int) -> None:
            place, own = TopicPartition(topic, number), found.get(number, ())
            if offsets := {*own, *remains.get(number, ())} - self._redacted[place.key]:
                await self._redact(place, sorted(offsets), archived_at)
            if own:
                erased[number].update(own)

        # Only the last entry may exceed the limit on pending redactions, so the largest goes last.
        numbers = sorted({*found, *remains}, key=lambda each: len(found.get(each, ())))
        for first in range(0, len(numbers), ENTRIES_IN_FLIGHT):
            step = map(redact, numbers[first : first + ENTRIES_IN_FLIGHT])
            for error in filter(None, await asyncio.gather(*step, return_exceptions=True)):
                is_busy = isinstance(error, Refusal) and error.refused.reason is Reason.BUSY
                if is_busy and self._archived_at(topic) != archived_at:
                    return False  # if a compaction was undone, the key has more records now
                raise error
        is_checked = bool(numbers) or self._archived_at(topic) == archived_at
        return is_checked and sum(map(len, found.values())) < MAX_KEY_VALUES

    def _archived_at(self, topic: Topic) -> int:
        archived = self._machine.archives.topics.get(topic.topic_id)
        return archived.raft_index if archived is not None else 0

    async def _redact(self, place: TopicPartition, offsets: list[int], archived_at: int) -> None:
        """Redact offsets that were chosen in this version of the archive."""
        who, newest = str(self._call.caller.identity or ""), offsets[-_AUDITED_OFFSETS:]
        audit("redact", caller=who, topic=place.topic.name, partition=place.number, offsets=newest)
        redact = entry_pb2.Redact(
            topic_id=place.topic.topic_id, partition=place.number, offsets=offsets, archived_at=archived_at
        )
        operation = entry_pb2.Operation(redact=redact)
        committed, _ = await self._call.writes.propose(self._raft_group, operation, self._deadline.left_s)
        self.raft_index = max(self.raft_index, committed.index)
        self._redacted[place.key].update(offsets)
        self._unannounced.add(place.topic.topic_id)

    async def _announce(self, topic: Topic) -> None:
        """Tell the bucket of a topic's new redactions."""
        if self._custody is not None and topic.topic_id in self._unannounced:
            self._unannounced.remove(topic.topic_id)
            timeout_s = min(_MANIFEST_S, self._deadline.left_s / 2)
            for warning in await self._custody.announce_redaction(topic, self.raft_index, timeout_s):
                self._warn(warning)

    def _warn(self, warning: str) -> None:
        if warning not in self.warnings:  # a search can be repeated
            self.warnings.append(warning)
