"""Offset lookups for consumers."""

from __future__ import annotations

from collections.abc import Collection, Iterable, Mapping, Sequence
from functools import reduce
from typing import Any, TypeAlias, cast

from quorumlog.client.base import errors
from quorumlog.client.base.topic_partition import Offsets, TopicPartition
from quorumlog.client.connection.connection import Connection, Node
from quorumlog.client.consumer.buffer import AnyCursor
from quorumlog.client.consumer.cursor import Cursor
from quorumlog.client.consumer.fetching.replica_choice import ReplicaChoice
from quorumlog.client.consumer.offsets import look_up
from quorumlog.client.consumer.options import CONSISTENCIES, ConsumerOptions, end_offset, tokens_for
from quorumlog.client.consumer.reverse_cursor import ReverseCursor
from quorumlog.client.consumer.starts import EARLIEST, LATEST, StartAt, parse_start
from quorumlog.proto import service_pb2
from quorumlog.proto.deadline import Deadline
from quorumlog.proto.token import NO_TOKEN, Token

# Where the partitions of a topic end: nowhere, all alike, or each at an offset of its own or nowhere.
_Ends: TypeAlias = StartAt | list[StartAt | None] | None


class Locator:
    """Looks up a consumer's start and end offsets, with its consistency and on the replica that it reads."""

    def __init__(self, connection: Connection, options: ConsumerOptions, replicas: ReplicaChoice) -> None:
        self._connection = connection
        self._options = options
        self._replicas = replicas
        self._start = EARLIEST

    async def cursors(
        self, partitions: Iterable[TopicPartition], deadline: Deadline
    ) -> dict[TopicPartition, AnyCursor]:
        """Create a cursor at each partition's start offset. Raises UnknownTopic, UnknownPartition."""
        numbers: dict[str, list[int]] = {}
        for topic, number in partitions:
            numbers.setdefault(topic, []).append(number)
        by_topic = await self.cursors_by_topic(numbers, deadline)
        return {partition: cursor for own in by_topic.values() for partition, cursor in own.items()}

    async def cursors_by_topic(
        self, wanted: Mapping[str, Sequence[int] | None], deadline: Deadline
    ) -> dict[str, dict[TopicPartition, AnyCursor]]:
        """Like `cursors`, for these partitions of each topic. None stands for all.

        One request serves all topics. A start or end by time or by a number of records takes one per topic.
        """
        self._start = parse_start(self._options.start)  # a relative time counts from now
        bounds, token = await self._bounds(wanted, deadline) if wanted else ({}, NO_TOKEN)
        return {
            topic: await self._cursors_of(topic, numbers, bounds.get(topic), token, deadline)
            for topic, numbers in wanted.items()
        }

    async def moved(self, cursor: AnyCursor, where: StartAt, deadline: Deadline) -> AnyCursor:
        """Return a cursor of the same partition at the position `where`. Raises TopicReplaced."""
        wanted = [(cursor.partition, where)]
        if where.offset is None:
            wanted.append((cursor.partition, LATEST))
        (found, *latest), token = await self._look_up(cursor.topic, wanted, deadline, cursor.topic_id)
        is_certain = not (latest and self._may_begin_later(found, latest[0]))
        if self._options.reverse and where.offset is None:
            found -= 1  # the records before that place are read
        moved = cursor.at(found, is_certain=is_certain)
        moved.token = cursor.token.merged(token)
        if isinstance(moved, Cursor):
            moved.note_seek(cursor.next_offset, is_offset=bool(where.offset))
        return moved

    async def offsets(self, wanted: Mapping[TopicPartition, StartAt]) -> dict[TopicPartition, int]:
        """Resolve each requested position to an offset in its partition."""
        found: dict[TopicPartition, int] = {}
        deadline = self._connection.deadline()
        for topic in dict.fromkeys(partition.topic for partition in wanted):
            asked = {each: where for each, where in wanted.items() if each.topic == topic}
            places = [(each.partition, where) for each, where in asked.items()]
            is_final = any(where != EARLIEST for _, where in places)
            offsets, _ = await self._look_up(topic, places, deadline, is_final=is_final)
            found |= dict(zip(asked, offsets, strict=True))
        return {partition: found[partition] for partition in wanted}

    def freshness(self, token: Token) -> dict[str, Any]:
        """Return a read request's consistency level, and the session tokens that the replica must reach."""
        given = cast(Token, self._options.after)  # the options made a token of it
        after = tokens_for(self._options.consistency, self._connection.session, given, token)
        if self._options.consistency == "linearizable":
            return {"consistency": CONSISTENCIES["linearizable"], "after": after}
        return {"consistency": CONSISTENCIES["session" if after else "committed"], "after": after}

    @property
    def _is_range_final(self) -> bool:
        """Whether the consumer stops, and its records depend on where the replica's partitions end now."""
        end = self._options.end
        if end is None or self._options.reverse:
            return self._options.reverse
        is_end_fixed = isinstance(end, Mapping) or parse_start(end, name="end").offset is not None
        return not (is_end_fixed and (self._start.offset is not None or self._start == EARLIEST))

    async def _bounds(
        self, topics: Collection[str], deadline: Deadline
    ) -> tuple[dict[str, service_pb2.TopicBounds], Token]:
        """Return these topics' offset ranges, and the token for reading them."""
        known, is_committed = NO_TOKEN, self._options.consistency == "committed"
        if not is_committed:  # else whatever the replica has, also of the topics
            known = reduce(Token.merged, map(self._connection.topics.described_at, topics), known)
        fields = self.freshness(known)
        node: Node = ""
        needs_replica = self._start.offset is None or self._options.end is not None or self._options.reverse
        if needs_replica:
            node = await self._replicas.node(deadline)
        else:  # no offset depends on the replica, so only the topics must be found
            fields = {"after": [self._connection.session, known]}
        request = service_pb2.ListOffsetsRequest(topic=next(iter(topics)), bounds_of=topics, **fields)
        try:
            response = await self._connection.call(
                request,
                node=node,
                deadline=deadline,
                suggesting=False,
                needs_current=self._is_range_final and not is_committed,
            )
        except errors.UnknownTopic:  # the node may only lag, so the topics' descriptions decide
            return {}, NO_TOKEN
        token = Token(response.token)
        for each in response.bounds:
            self._connection.topics.found(each.topic, each.topic_id, len(each.end_offsets), token)
        if is_committed and not needs_replica:  # the replica need not catch up with the node that responded
            token = NO_TOKEN
        return {each.topic: each for each in response.bounds}, token

    async def _cursors_of(
        self,
        topic: str,
        chosen: Sequence[int] | None,
        bounds: service_pb2.TopicBounds | None,
        token: Token,
        deadline: Deadline,
    ) -> dict[TopicPartition, AnyCursor]:
        if bounds is not None and max(chosen or (0,)) < len(bounds.end_offsets):
            count, topic_id = len(bounds.end_offsets), bounds.topic_id
        else:  # the node may lag behind the creation of the topic, or of its partitions
            bounds, token = None, NO_TOKEN
            count = await self._connection.topics.partitions(topic, fresh=True, deadline=deadline)
            topic_id = self._connection.topics.topic_id(topic)
        numbers: Sequence[int] = range(count) if chosen is None else chosen
        for number in chosen or ():
            if not 0 <= number < count:
                raise errors.UnknownPartition(f"{topic} has partitions 0 to {count - 1}, got {number}")
        start, ends = self._start, self._ends_of(topic, numbers)
        firsts = None if bounds is None else start.within(bounds, numbers)
        lasts = None if bounds is None else _ends_within(bounds, numbers, ends)
        if bounds is not None and firsts is not None and lasts is not None:
            latests = LATEST.within(bounds, numbers) or []
        else:
            try:
                firsts, lasts, latests, found_at = await self._ranges(
                    topic, topic_id, numbers, ends, deadline
                )
            except errors.TopicReplaced:  # since it was described
                if deadline.is_over:
                    raise
                return await self._cursors_of(topic, chosen, None, NO_TOKEN, deadline)
            token = token.merged(found_at)
        if self._options.reverse:  # it cannot start after the end
            lasts = [
                end if last is None else min(last, end) for last, end in zip(lasts, latests, strict=True)
            ]
        # With the token, the next replica must know the topic and these offsets, too.
        ranges = zip(numbers, firsts, lasts, strict=True)
        cursors: list[AnyCursor]
        if self._options.reverse:
            cursors = [self._reverse_cursor(topic, *each) for each in ranges]
        else:
            cursors = [Cursor(topic, number, first, last) for number, first, last in ranges]
        for at, cursor in enumerate(cursors):
            cursor.token, cursor.topic_id = token, topic_id
            cursor.may_begin_later = start.offset is None and self._may_begin_later(firsts[at], latests[at])
            if self._options.strict and isinstance(cursor, Cursor):
                cursor.strict = True
        return {cursor.topic_partition: cursor for cursor in cursors}

    def _may_begin_later(self, first: int, latest: int) -> bool:
        """Return whether a start that is no offset may skip records that are deleted before its first fetch.

        A start such as "earliest" only asks for what is retained, so it must not fail in a race with
        retention. But a reader that has nothing to read expects every record from then on.
        """
        return self._options.reverse or first < latest

    async def _ranges(
        self, topic: str, topic_id: int, numbers: Sequence[int], ends: _Ends, deadline: Deadline
    ) -> tuple[list[int], Sequence[int | None], list[int], Token]:
        """Ask for the first and last offsets to read, and if needed for the ends. Raises TopicReplaced."""
        each_end = ends if isinstance(ends, list) else [ends] * len(numbers)
        wanted = [(number, self._start) for number in numbers]
        wanted += [(number, end) for number, end in zip(numbers, each_end, strict=True) if end is not None]
        if self._options.reverse or self._start.offset is None:
            wanted += [(number, LATEST) for number in numbers]
        offsets, token = await self._look_up(topic, wanted, deadline, topic_id, is_final=self._is_range_final)
        found = iter(offsets)
        firsts = [next(found) for _ in numbers]
        lasts = [None if end is None else next(found) for end in each_end]
        return firsts, lasts, list(found), token

    def _reverse_cursor(self, topic: str, partition: int, first: int, last: int | None) -> ReverseCursor:
        assert last is not None
        return ReverseCursor(
            topic, partition, max(first, last), first, max_bytes=self._options.max_fetch_bytes
        )

    def _ends_of(self, topic: str, numbers: Sequence[int]) -> _Ends:
        end = self._options.end
        if isinstance(end, Mapping):
            return [self._end_of(topic, number) for number in numbers]
        return None if end is None else parse_start(end, name="end")

    def _end_of(self, topic: str, partition: int) -> StartAt | None:
        end = self._options.end
        if self._options.ends_by_number:
            return StartAt(offset=end_offset(cast("Mapping[int, int]", end), partition))
        offset = cast(Offsets, end).get(TopicPartition(topic, partition))
        return None if offset is None else StartAt(offset=offset)

    async def _look_up(
        self,
        topic: str,
        wanted: Sequence[tuple[int, StartAt]],
        deadline: Deadline,
        topic_id: int = 0,
        *,
        is_final: bool = False,
    ) -> tuple[list[int], Token]:
        """Resolve positions to offsets; also return the replica's session token. Raises TopicReplaced."""
        committed = self._options.consistency == "committed"  # whatever the replica has, also of the topic
        described_at = NO_TOKEN if committed else self._connection.topics.described_at(topic)
        node = await self._replicas.node(deadline)
        fields = {**self.freshness(described_at), "topic_id": topic_id}
        offsets, token = await look_up(
            self._connection, topic, wanted, fields, node, deadline, needs_current=is_final and not committed
        )
        return offsets, token.merged(described_at)


def _ends_within(
    bounds: service_pb2.TopicBounds, numbers: Sequence[int], ends: _Ends
) -> Sequence[int | None] | None:
    """Return the offset at which each partition ends, or None if that takes a request."""
    if isinstance(ends, StartAt):
        return ends.within(bounds, numbers)
    return [None] * len(numbers) if ends is None else [None if each is None else each.offset for each in ends]
