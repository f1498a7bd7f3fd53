"""CompareAndSet: a table's conditional write. The leader checks the key's newest record.

The table must agree with the leader about that record, or update() would fail forever. It can disagree if the
record was redacted, if a trim or a compaction has uncovered an older one in another partition, or if two
partitions have the key with the same append time. A failed write then corrects the table's entry.
"""

from __future__ import annotations

from collections.abc import Awaitable, Callable
from contextlib import suppress
from copy import copy
from typing import TypeAlias

from quorumlog.client.base import errors
from quorumlog.client.base.metadata import RecordMetadata
from quorumlog.client.base.records import Record
from quorumlog.client.connection.connection import Connection
from quorumlog.client.connection.topic_ids import current_topic
from quorumlog.client.producer.outgoing import ProducerRecord
from quorumlog.client.table.follower import KeyWatch, TableFollower
from quorumlog.client.transaction.conditional_append import content_of
from quorumlog.client.transaction.content import Content
from quorumlog.proto.service_pb2 import TransactGuard

ConditionalAppend: TypeAlias = Callable[[Content], Awaitable[RecordMetadata]]
ReadRecord: TypeAlias = Callable[..., Awaitable[Record]]
_Place: TypeAlias = tuple[int, int]  # a partition and an offset


class CompareAndSet:
    """Writes a value only if the key's newest record is still the one that was read."""

    def __init__(
        self,
        connection: Connection,
        topic: str,
        follower: TableFollower,
        append: ConditionalAppend,
        read: ReadRecord,
    ) -> None:
        self._connection = connection
        self._topic = topic
        self._follower = follower
        self._append = append
        self._read = read

    async def put(self, guard: TransactGuard, value: bytes | None) -> RecordMetadata:
        """Write the key of a guard from newest_guard(). Raise GuardFailed if the key has changed."""
        key, newest = guard.key, guard.newest
        read = (newest.partition, newest.offset) if newest.HasField("offset") else None
        follower, deadline = self._follower, self._connection.deadline()
        while True:
            await follower.loaded()  # it may have begun to reload
            topic_id = follower.topic_id
            try:
                if guard.topic_id not in (0, topic_id):
                    await current_topic(self._connection, self._topic, topic_id)
                    break
                written = await self._attempt(guard, value, read, topic_id)
            except errors.TopicReplaced as error:
                if error.outcome_unknown or deadline.is_over:
                    raise
                self._connection.topics.forget(self._topic)
                await follower.leave(topic_id)
                continue
            if written is not None:
                return written
            # A record of a deleted topic can have the entry's position, and differ only in its append time.
            if deadline.is_over or newest.append_time_ms or not await self._shows(key, read):
                break
        raise errors.GuardFailed(f"{self._topic}: the key {key!r} has changed since it was read")

    async def _attempt(
        self, given: TransactGuard, value: bytes | None, read: _Place | None, topic_id: int
    ) -> RecordMetadata | None:
        """Return None if the guard has failed. The table then has what the leader has found."""
        guard = copy(given)
        guard.topic_id = topic_id
        guard.newest.or_tombstone = read is None  # a table's read of a deleted key returns nothing
        with self._follower.watching(guard.key) as watch:
            try:
                return await self._send(guard, value, read)
            except errors.GuardFailed as error:
                if error.metadata.get("guard") == "newest":
                    await self._learn(watch, read, error, topic_id)
        return None

    async def _learn(
        self, watch: KeyWatch, read: _Place | None, failure: errors.GuardFailed, topic_id: int
    ) -> None:
        """Wait for the record that has failed a guard. If that does not change the entry, correct it."""
        follower, found = self._follower, failure.metadata
        place = (int(found["partition"]), int(found["offset"])) if "offset" in found else None
        if place is not None:
            await follower.reach({place[0]: place[1] + 1})
        if not await self._shows(watch.key, read) or watch.is_changed:
            return
        record = None
        with suppress(errors.NoRecord, errors.RecordTrimmed):  # then the next attempt finds another
            if place is not None:
                record = await self._read(
                    self._topic, place[1], partition=place[0], consistency="linearizable", topic_id=topic_id
                )
            await follower.correct(watch, record)

    async def _send(self, guard: TransactGuard, value: bytes | None, read: _Place | None) -> RecordMetadata:
        # The key stays in its partition, where its order does not depend on append times.
        partition = read[0] if read is not None and read[0] in self._follower.positions else None
        content = content_of(self._topic, ProducerRecord(value, guard.key, None, partition))
        content.guards.append(guard)
        return await self._append(content)

    async def _shows(self, key: bytes, read: _Place | None) -> bool:
        """Return whether the table's entry of the key is at `read`."""
        await self._follower.loaded()
        found = self._follower.get(key)
        return (found and found[0].place) == read
