"""Offset lookups for consumers."""

from __future__ import annotations

from collections.abc import Iterable, Mapping, Sequence
from typing import Any, cast

from quorumlog.client.base import errors
from quorumlog.client.base.topic_partition import Offsets, TopicPartition
from quorumlog.client.connection.connection import Connection
from quorumlog.client.consumer.buffer import AnyCursor
from quorumlog.client.consumer.cursor import Cursor
from quorumlog.client.consumer.fetching.replica_choice import ReplicaChoice
from quorumlog.client.consumer.offsets import look_up
from quorumlog.client.consumer.options import CONSISTENCIES, ConsumerOptions, end_offset, tokens_for
from quorumlog.client.consumer.reverse_cursor import ReverseCursor
from quorumlog.client.consumer.starts import LATEST, StartAt, parse_start
from quorumlog.proto.deadline import Deadline
from quorumlog.proto.token import NO_TOKEN, Token


class Locator:
    """Looks up a consumer's start and end offsets, with its consistency and on the replica that it reads."""

    def __init__(self, connection: Connection, options: ConsumerOptions, replicas: ReplicaChoice) -> None:
        self._connection = connection
        self._options = options
        self._replicas = replicas

    async def partitions_of(self, topic: str, deadline: Deadline) -> list[TopicPartition]:
        """Return the partitions of a topic that the options select. Raises UnknownTopic."""
        numbers: Iterable[int] | None = self._options.partitions
        if numbers is None:
            numbers = range(await self._connection.topics.partitions(topic, fresh=True, deadline=deadline))
        return [TopicPartition(topic, number) for number in numbers]

    async def cursors(
        self, partitions: Iterable[TopicPartition], deadline: Deadline
    ) -> dict[TopicPartition, AnyCursor]:
        """Create a cursor at each partition's start offset. Raises UnknownTopic, UnknownPartition."""
        numbers: dict[str, list[int]] = {}
        for topic, number in partitions:
            numbers.setdefault(topic, []).append(number)
        found: dict[TopicPartition, AnyCursor] = {}
        for topic in numbers:
            for cursor in await self._cursors_of(topic, numbers[topic], deadline):
                found[cursor.topic_partition] = cursor
        return found

    async def moved(self, cursor: AnyCursor, where: StartAt, deadline: Deadline) -> AnyCursor:
        """Return a cursor of the same partition at the position `where`. Raises TopicReplaced."""
        wanted = [(cursor.partition, where)]
        (found,), token = await self._look_up(cursor.topic, wanted, deadline, cursor.topic_id)
        is_certain = where.offset is not None
        if self._options.reverse and not is_certain:
            found -= 1  # the records before that place are read
        moved = cursor.at(found, is_certain=is_certain)
        moved.token = cursor.token.merged(token)
        return moved

    async def offsets(self, wanted: Mapping[TopicPartition, StartAt]) -> dict[TopicPartition, int]:
        """Resolve each requested position to an offset in its partition."""
        found: dict[TopicPartition, int] = {}
        deadline = self._connection.deadline()
        for topic in dict.fromkeys(partition.topic for partition in wanted):
            asked = {each: where for each, where in wanted.items() if each.topic == topic}
            places = [(each.partition, where) for each, where in asked.items()]
            offsets, _ = await self._look_up(topic, places, deadline)
            found |= dict(zip(asked, offsets, strict=True))
        return {partition: found[partition] for partition in wanted}

    def freshness(self, token: Token) -> dict[str, Any]:
        """Return a read request's consistency level, and the session tokens that the replica must reach."""
        given = cast(Token, self._options.after)  # the options made a token of it
        after = tokens_for(self._options.consistency, self._connection.session, given, token)
        if self._options.consistency == "linearizable":
            return {"consistency": CONSISTENCIES["linearizable"], "after": after}
        return {"consistency": CONSISTENCIES["session" if after else "committed"], "after": after}

    async def _cursors_of(self, topic: str, numbers: list[int], deadline: Deadline) -> list[AnyCursor]:
        count = await self._connection.topics.partitions(topic, fresh=True, deadline=deadline)
        topic_id = self._connection.topics.topic_id(topic)
        for number in numbers:
            if not 0 <= number < count:
                raise errors.UnknownPartition(f"{topic} has partitions 0 to {count - 1}, got {number}")
        start = parse_start(self._options.start)
        ends = {number: self._end_of(topic, number) for number in numbers}
        wanted = [(number, start) for number in numbers]
        wanted += [(number, end) for number, end in ends.items() if end is not None]
        if self._options.reverse:
            wanted += [(number, LATEST) for number in numbers]
        try:
            offsets, token = await self._look_up(topic, wanted, deadline, topic_id)
        except errors.TopicReplaced:  # since it was described
            if deadline.is_over:
                raise
            return await self._cursors_of(topic, numbers, deadline)
        found = iter(offsets)
        firsts = [next(found) for _ in numbers]
        lasts = [None if end is None else next(found) for end in ends.values()]
        if self._options.reverse:  # a reverse read cannot start after the end
            lasts = [
                latest if last is None else min(last, latest)
                for last, latest in zip(lasts, found, strict=True)
            ]
        cursors = [self._cursor(topic, *each) for each in zip(numbers, firsts, lasts, strict=True)]
        for cursor in cursors:
            # The next replica must know the topic and these offsets, too.
            cursor.token, cursor.topic_id = token, topic_id
        return cursors

    def _cursor(self, topic: str, partition: int, first: int, last: int | None) -> AnyCursor:
        moves = parse_start(self._options.start).offset is None
        if not self._options.reverse:
            strict = self._options.strict
            return Cursor(topic, partition, first, last, may_begin_later=moves, strict=strict)
        assert last is not None
        newest, max_bytes = max(first, last), self._options.max_fetch_bytes
        return ReverseCursor(topic, partition, newest, first, may_begin_later=moves, max_bytes=max_bytes)

    def _end_of(self, topic: str, partition: int) -> StartAt | None:
        end = self._options.end
        if self._options.ends_by_number:
            return StartAt(offset=end_offset(cast("Mapping[int, int]", end), partition))
        if isinstance(end, Mapping):
            offset = cast(Offsets, end).get(TopicPartition(topic, partition))
            return None if offset is None else StartAt(offset=offset)
        return None if end is None else parse_start(end, name="end")

    async def _look_up(
        self, topic: str, wanted: Sequence[tuple[int, StartAt]], deadline: Deadline, topic_id: int = 0
    ) -> tuple[list[int], Token]:
        """Resolve positions to offsets; also return the replica's session token. Raises TopicReplaced."""
        committed = self._options.consistency == "committed"  # whatever the replica has, also of the topic
        described_at = NO_TOKEN if committed else self._connection.topics.described_at(topic)
        node = await self._replicas.node(deadline)
        fields = {**self.freshness(described_at), "topic_id": topic_id}
        offsets, token = await look_up(self._connection, topic, wanted, fields, node, deadline)
        return offsets, token.merged(described_at)
