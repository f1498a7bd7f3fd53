"""The partitions of a fetch stream. Each is admitted by the rules of a Fetch, and fails by itself."""

from __future__ import annotations

from collections.abc import Callable, Collection, Iterable, Sequence
from functools import partial
from typing import Final, NamedTuple

from quorumlog.node.base.refusal import Refusal
from quorumlog.node.base.yield_budget import SharedYieldBudget
from quorumlog.node.machine.topics import MAX_PARTITIONS, Topic, unknown_partition
from quorumlog.node.reading.backlog import NO_END, Backlog, Position
from quorumlog.node.reading.freshness import WAIT_S
from quorumlog.node.reading.selection import TopicPartition
from quorumlog.node.reading.tails import Subscription
from quorumlog.node.requests.call import Call, deadline_of
from quorumlog.node.requests.refusal_table import failure_for, refused_at
from quorumlog.node.service.topic_read import Reads
from quorumlog.proto.deadline import Deadline
from quorumlog.proto.reason import Reason
from quorumlog.proto.service_pb2 import AddedPartitions, FetchStreamRequest, PartitionFailure
from quorumlog.raft.base.errors import RaftError
from quorumlog.storage.format.offset_index import PartitionKey

_TOPIC_US: Final = 10
_PARTITION_US: Final = 3


class Admitted(NamedTuple):
    """A request whose consistency this node has reached."""

    request: FetchStreamRequest
    topics: Sequence[Topic | Exception]  # for each item of `add`
    reserved: Sequence[int]  # for each item of `add`, how many partitions were counted against the limit


class StreamPartitions:
    """Keeps a stream's positions, its subscription and its backlog in step."""

    def __init__(
        self,
        reads: Reads,
        call: Call,
        subscription: Subscription,
        backlog: Backlog,
        on_removed: Callable[[Position], None],
    ) -> None:
        self.positions: dict[PartitionKey, Position] = {}
        self.failures: list[PartitionFailure] = []  # for the next response
        self._reads = reads
        self._call = call
        self._subscription = subscription
        self._backlog = backlog
        self._on_removed = on_removed
        self._reader = reads.raft_group.reader
        self._freshness = reads.raft_group.freshness
        self._by_topic: dict[str, dict[int, Position]] = {}  # none is empty
        self._counted = 0  # its part of `Reads.stream_partitions`

    async def admit(self, request: FetchStreamRequest) -> Admitted:
        """Wait until this node may serve the added partitions, and count them against its limit.

        It changes no position, so the stream continues meanwhile.
        Raises what ends the whole stream: Refusal, NotConfirmed.
        """
        _check_fields(request)
        if not request.add:
            return Admitted(request, (), ())
        reserved = [self._count_new(added) for added in request.add]
        self._reserve(sum(reserved))
        deadline, work = deadline_of(self._call, WAIT_S), self._reads.scheduler.budget()
        await self._freshness.admit(request, deadline, catches_up=False)
        topics: list[Topic | Exception] = []
        for added in request.add:
            try:
                topics.append(await self._topic_of(added, deadline))
            except (Refusal, RaftError) as error:
                topics.append(error.with_traceback(None))
            await work.spend(_TOPIC_US + len(added.partitions) // 4)
        if any(map(_is_beyond_end, request.add, topics)):
            await self._freshness.admit(request, deadline)  # only an up-to-date node may report that
        return Admitted(request, topics, reserved)

    def _count_new(self, added: AddedPartitions) -> int:
        """Return how many of these partitions the stream lacks. A seek only replaces a position."""
        return len(set(added.partitions[:]).difference(self._by_topic.get(added.topic, ())))

    def _reserve(self, count: int) -> None:
        limit = self._reads.stream_partitions_max
        if count and self._reads.stream_partitions + count > limit:
            raise Refusal(
                Reason.BUSY,
                f"the consumers of this node already read {self._reads.stream_partitions} partitions, and "
                f"{count} more would exceed its limit of {limit}; retry later, or on another node",
            )
        self._count(count)

    def _count(self, change: int) -> None:
        self._counted += change
        self._reads.stream_partitions += change

    def close(self) -> None:
        """Give the stream's partitions back to the node's limit."""
        self._count(-self._counted)

    async def _topic_of(self, added: AddedPartitions, deadline: Deadline) -> Topic:
        self._reads.authorize(self._call.caller, added.topic)
        lookup = partial(self._reader.place, added.topic, max(added.partitions, default=0), added.topic_id)
        try:
            return (await self._freshness.find(lookup, deadline)).topic
        except Refusal as refusal:
            if refusal.refused.reason is not Reason.UNKNOWN_PARTITION:
                raise
        return self._reader.topic(added.topic, added.topic_id)  # its other partitions can be read

    async def apply(self, admitted: Admitted, work: SharedYieldBudget) -> None:
        """Remove and add a request's partitions."""
        request = admitted.request
        for removed in request.remove:
            await work.spend(_TOPIC_US + _PARTITION_US * len(removed.partitions))
            self._remove_numbers(removed.topic, removed.partitions[:])
        for added, topic, reserved in zip(request.add, admitted.topics, admitted.reserved, strict=True):
            numbers = added.partitions[:]
            await work.spend(_TOPIC_US + _PARTITION_US * len(numbers))
            self._count(-reserved)  # each is counted again when it gets a position
            self._remove_numbers(added.topic, numbers)
            if isinstance(topic, Exception):
                self._report(added.topic, numbers, topic)
            else:
                self._add(topic, numbers, added.offsets[:], added.ends[:] or [0] * len(numbers))

    def _add(self, topic: Topic, numbers: list[int], offsets: list[int], ends: list[int]) -> None:
        try:
            self._reader.check_topic(topic)  # it may have been deleted since the admission
        except Refusal as refusal:
            self._report(topic.name, numbers, refusal)
            return
        for number, offset, end in zip(numbers, offsets, ends, strict=True):
            if number >= len(topic.partitions):
                self._report(topic.name, [number], Refusal.of(unknown_partition(topic, number)))
                continue
            position = Position(TopicPartition(topic, number), offset, end or NO_END)
            key = topic.topic_id, number
            self._count(1)
            self.positions[key] = self._by_topic.setdefault(topic.name, {})[number] = position
            if position.end > topic.partitions[number].stable_offset:  # else it never waits
                self._subscription.add(key)
            self.update(position)

    def update(self, position: Position) -> None:
        """Queue a partition that has unread batches. Remove it at its end, or if it cannot be read."""
        if position.offset >= position.end:
            self.remove(position)
        elif position.has_unread:
            self._backlog.add(position)
        else:
            position.is_new = False
            try:
                self._reader.check_offset(position.place, position.offset)
            except Refusal as refusal:
                self.fail([position], refusal)

    def check_grants(self, names: Iterable[str] | None = None) -> bool:
        """Fail these topics, or all, if the caller may no longer read them. Return whether none failed."""
        count = len(self.failures)
        for name in list(self._by_topic) if names is None else names:
            try:
                self._reads.authorize(self._call.caller, name)
            except Refusal as refusal:
                self.fail(list(self._by_topic.get(name, {}).values()), refusal)
        return len(self.failures) == count

    def fail(self, positions: Collection[Position], error: Exception) -> None:
        """Remove partitions of one topic, and report why."""
        for position in positions:
            self.remove(position)
        if positions:
            name = next(iter(positions)).place.topic.name
            self._report(name, [each.place.number for each in positions], error)

    def has(self, position: Position) -> bool:
        return self.positions.get(position.place.key) is position

    def remove(self, position: Position) -> None:
        if not self.has(position):
            return
        place = position.place
        del self.positions[place.key], self._by_topic[place.topic.name][place.number]
        if not self._by_topic[place.topic.name]:
            del self._by_topic[place.topic.name]
        self._count(-1)
        self._subscription.discard(place.key)
        self._backlog.discard(position)
        self._on_removed(position)

    def _remove_numbers(self, name: str, numbers: Iterable[int]) -> None:
        if (own := self._by_topic.get(name)) is not None:
            for position in [own[number] for number in numbers if number in own]:
                self.remove(position)

    def _report(self, name: str, numbers: list[int], error: Exception) -> None:
        failure = failure_for(refused_at(self._reads.raft_group.machine, error))
        last = self.failures[-1] if self.failures else None
        if last is not None and last.topic == name and last.failure == failure:
            last.partitions.extend(numbers)
        else:
            self.failures.append(PartitionFailure(topic=name, partitions=numbers, failure=failure))


def _check_fields(request: FetchStreamRequest) -> None:
    count = sum(len(each.partitions) for each in request.add)
    if max(count, len(request.add)) > MAX_PARTITIONS:
        raise Refusal(Reason.BAD_REQUEST, f"add: expected at most {MAX_PARTITIONS} partitions, got more")
    named: set[tuple[str, int]] = set()
    for added in request.add:
        if len(added.offsets) != len(added.partitions) or len(added.ends) not in (0, len(added.partitions)):
            raise Refusal(Reason.BAD_REQUEST, "add: `offsets` and `ends` need one item for each partition")
        named.update(zip([added.topic] * len(added.partitions), added.partitions[:], strict=True))
    if len(named) < count:
        raise Refusal(Reason.BAD_REQUEST, "add: a partition may occur only once")


def _is_beyond_end(added: AddedPartitions, topic: Topic | Exception) -> bool:
    if isinstance(topic, Exception):
        return False
    partitions = topic.partitions
    wanted = zip(added.partitions[:], added.offsets[:], strict=True)
    return any(
        number < len(partitions) and offset > partitions[number].next_offset for number, offset in wanted
    )
