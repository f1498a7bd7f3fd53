"""The main loop of `quorumlog copy`."""

from __future__ import annotations

import time
from collections.abc import Callable, Mapping, Sequence
from dataclasses import dataclass, replace
from operator import itemgetter
from typing import Final

from quorumlog.client.admin.describe import Topic
from quorumlog.client.aio import AsyncClient, connection_of
from quorumlog.client.base.errors import (
    DeletesMissed,
    GuardFailed,
    OffsetOutOfRange,
    QuorumlogError,
    UnknownGroup,
)
from quorumlog.client.base.records import RecordBatch
from quorumlog.client.base.topic_partition import TopicPartition
from quorumlog.client.consumer.consumer import WAIT_MS, AsyncConsumer
from quorumlog.client.consumer.cursor import Cursor
from quorumlog.client.consumer.history import Mark, diverged
from quorumlog.client.producer.options import CODECS
from quorumlog.client.transaction.content import Placed
from quorumlog.client.transaction.transactor import Conditions, Transactor
from quorumlog.copying.columns import SourceColumns, TargetColumns
from quorumlog.copying.ledger import GAPS, OTHER_NAME, POSITIONS, Checkpoint, CopyRefused, Ledger, Position
from quorumlog.proto import batch, batch_pb2, entry_pb2, service_pb2
from quorumlog.proto.delays import Headers
from quorumlog.proto.protocol import BATCH_BYTES_MAX, MIB, TRANSACTION_BATCHES_MAX
from quorumlog.proto.token import raft_index_in

LOOK_S: Final = 5.0  # between checks for new partitions in the source
_STEPS_AT_ONCE: Final = 16  # between two checks of the source; the last of them is partly filled
_CLUSTER_ID_WAIT_MS: Final = 10_000  # a new cluster has its id moments after its first election
# Not `max_record_bytes`: it may be lower than the size of older records. Only Kafka clients set `kafka_*`.
# Only old data has `key_guards`.
_SETTINGS: Final = [
    name
    for name in entry_pb2.TopicSettings.DESCRIPTOR.fields_by_name
    if not name.startswith(("max_record_bytes", "kafka_", "key_guards"))
]


STEP_BYTES: Final = MIB
_PARTITIONS_MAX: Final = TRANSACTION_BATCHES_MAX // 4  # each takes a batch and a guard
_OVERHEAD_BYTES: Final = 16  # of a record or a header in a body


class Step:
    """The records that `quorumlog copy` writes in one transaction, and the offsets at which to resume."""

    def __init__(self, before: Mapping[int, Position], began: Mapping[int, int]) -> None:
        self.after: dict[int, Position] = {}
        self.count = 0
        self._before = before
        self._began = began
        self._passed: dict[int, Checkpoint] = {}
        self._size = 0
        self._records: dict[int, TargetColumns] = {}
        self._last: dict[int, tuple[RecordBatch, int]] = {}  # a batch, and the end of its added records
        self._gaps: dict[int, list[Position]] = {}

    def add(self, source: RecordBatch, columns: SourceColumns, first: int) -> int:
        """Add as many of a batch's records as fit, from position `first` on. Return where they end."""
        end = columns.end_within(first, STEP_BYTES - self._size, is_alone=not self.count)
        if end == first or len(self.after) >= _PARTITIONS_MAX:
            return first
        number, offsets = source.partition, source.offsets[first:end]
        expected, target = self.after.get(number) or self._before.get(number, Position())
        if offsets[-1] - expected >= len(offsets):
            for at, offset in enumerate(offsets, target):
                if offset != expected:
                    self._gaps.setdefault(number, []).append(Position(offset, at))
                expected = offset + 1
        if number not in self._records:
            self._records[number] = TargetColumns()
        self._size += self._records[number].extend(columns, first, end)
        self.after[number] = Position(offsets[-1] + 1, target + len(offsets))
        self._last[number] = source, end
        self.count += len(offsets)
        return end

    def pass_gap(self, number: int, checkpoint: Checkpoint) -> None:
        """Renew the checkpoint of a partition that has no new record."""
        self.after[number], self._passed[number] = self._before[number], checkpoint

    @property
    def checkpoints(self) -> dict[int, Checkpoint]:
        """The checkpoints of the partitions in `after`."""
        last = self._last.items()
        return self._passed | {
            number: Checkpoint(_mark_at(*each), self._began[number]) for number, each in last
        }

    def batches(self, ledger: Ledger, codec: batch_pb2.Codec, now_ms: int) -> list[Placed]:
        """Encode the copied records for the target topic, and their checkpoints for the checkpoint topic."""
        placed = [_placed(ledger.copy.name, number, each, codec) for number, each in self._records.items()]
        positions = {number: [position] for number, position in self.after.items()}
        checkpoints = self.checkpoints
        for kind, entries in ((POSITIONS, positions), (GAPS, self._gaps)):
            records = [
                ledger.record(kind, number, each, now_ms, checkpoints[number])
                for number, each in entries.items()
            ]
            if records:
                header, body = batch.encode_batch(records, max_record_bytes=BATCH_BYTES_MAX)
                placed.append(Placed(ledger.name, kind, header, body, ()))
        return placed

    def guards(self, ledger: Ledger) -> list[service_pb2.TransactGuard]:
        """Return the commit conditions: nobody else has recreated or written to the target topic."""
        name = ledger.copy.name
        guards = [service_pb2.TransactGuard(topic=name, topic_id=ledger.copy.topic_id)]
        for number in self.after:
            end = self._before.get(number, Position()).target
            guards.append(service_pb2.TransactGuard(topic=name, partition=number, next_offset=end))
        return guards


def _overhead_bytes(headers: Headers) -> int:
    return _OVERHEAD_BYTES * (1 + len(headers))


def _mark_at(source: RecordBatch, end: int) -> Mark:
    """Return the mark after the first `end` records of a batch."""
    (last,) = replace(source, first=source.first + end - 1, last=source.first + end).records()
    return Mark.after(last)


def _placed(topic: str, partition: int, records: TargetColumns, codec: batch_pb2.Codec) -> Placed:
    headers = dict(filter(itemgetter(1), enumerate(records.headers))) if any(records.headers) else {}
    header, body = batch.encode_columns(records.values, records.keys, records.timestamps_ms, headers, codec)
    if records.has_delays:
        header.contents = batch_pb2.DELAYED_JOBS
    return Placed(topic, partition, header, body, ())


@dataclass(frozen=True, slots=True)
class CopyPlan:
    """The topic to copy, and the options of the copy."""

    topic: str
    new_name: str
    groups: Sequence[str] = ()  # their offsets are set after the copy
    follow: bool = False
    skip_missing: bool = (
        False  # continue if the source has deleted records or tombstones that were not copied
    )
    compression: str = "none"


class Copier:
    """Reads a topic in one cluster, and writes it to another in a series of transactions."""

    def __init__(
        self, source: AsyncClient, target: AsyncClient, plan: CopyPlan, warn: Callable[[str], None]
    ) -> None:
        self.copied = 0  # records, by this copier
        self.positions: dict[int, Position] = {}
        self.groups: dict[str, dict[int, int]] = {}  # offsets in the target, by partition
        self._source = source
        self._target = target
        self._plan = plan
        self._warn = warn
        self._began: dict[int, int] = {}  # see Checkpoint
        # Not client.transaction(): it may add headers of a trace, and takes no record above 1 MiB.
        self._transactor = Transactor(connection_of(target))

    async def run(self) -> None:
        """Copy the topic to its current end, or forever with `follow`. Raises CopyRefused, QuorumlogError."""
        # Read the offsets before the records, so that no group is beyond the end of the copy.
        groups = {name: await self._group_offsets(name) for name in self._plan.groups}
        while True:
            topic = await self._describe()
            ledger = await self._prepare(topic)
            if not self.positions and any(each.start_offset for each in topic.partitions):
                await self._skip_spared_jobs(topic)
            try:
                if await self._copy(topic, ledger):
                    break
            except (GuardFailed, OffsetOutOfRange):
                continue  # one of the topics has changed: the next round resumes, or says why it cannot
        for name, offsets in groups.items():
            await self._move_group(name, await ledger.translate(offsets))

    async def _describe(self) -> Topic:
        return await self._source.describe_topic(self._plan.topic, consistency="linearizable")

    async def _prepare(self, topic: Topic) -> Ledger:
        """Create the target topic if it is missing, and load the offsets at which to resume copying."""
        name, count = self._plan.new_name, len(topic.partitions)
        cluster_id = await _cluster_id(self._source, "source")
        if name == topic.name and cluster_id == await _cluster_id(self._target, "target"):
            hint = "choose the target cluster with --servers or --profile, or another topic with --as"
            raise CopyRefused("the source and the target are the same topic", hint=hint)
        config = {key: getattr(topic, key) for key in _SETTINGS}
        if topic.endless_retention and topic.cleanup == "delete":  # or the target's log.retention_age applies
            del config["retention_ms"]
            config["retention.ms"] = -1
        await self._target.ensure_topic(name, count, config=config)
        # Read the end offsets before the positions, so that another copier's step in between does not look
        # like foreign records.
        copy = await self._target.describe_topic(name, consistency="linearizable")
        if len(copy.partitions) > count:
            problem = (
                f"target topic {name} has {len(copy.partitions)} partitions, but the source only {count}"
            )
            raise CopyRefused(problem, hint=OTHER_NAME)
        ledger = Ledger(self._target, copy, f"{cluster_id.hex()}/{topic.topic_id}")
        before, self.positions = self.positions, await ledger.open()
        for each in copy.partitions:
            position = self.positions.get(each.partition, Position())
            if each.high_watermark > position.target:
                problem = f"{name}/{each.partition} has records that were not copied from the source"
                raise CopyRefused(problem, hint=OTHER_NAME)
            if each.high_watermark < position.target and position == before.get(each.partition):
                raise CopyRefused(
                    f"target partition {name}/{each.partition} has lost records that were copied earlier",
                    hint=OTHER_NAME,
                )
        if len(copy.partitions) < count:
            await self._target.add_partitions(name, count, force=True)
        return ledger

    async def _copy(self, topic: Topic, ledger: Ledger) -> bool:
        """Copy from the last checkpoint on. Return False if it must resume, as after a source change."""
        now_index = raft_index_in(self._source.session_token)
        for number in range(len(topic.partitions)):
            began = ledger.checkpoints[number].began if number in ledger.checkpoints else now_index
            self._began[number] = max(began, self._began.get(number, 0))
        async with self._source.consumer(
            topic.name,
            partitions=range(len(topic.partitions)),  # the copy needs a new one first
            end=None if self._plan.follow else "latest",
            consistency="linearizable",
        ) as consumer:
            # The consumer resolved the name itself, and may have found a recreated topic.
            now = await self._describe()
            if _shape(now) != _shape(topic):
                return False
            await self._resume(consumer, now, ledger)
            marks = {number: each.mark for number, each in ledger.checkpoints.items()}
            if partitions := await diverged(connection_of(self._source), topic.name, marks):
                problem = f"source {topic.name}/{partitions[0]} was rolled back after its records were copied"
                raise CopyRefused(problem, hint=OTHER_NAME)
            look_s = time.monotonic() + LOOK_S
            while not consumer.finished:
                try:
                    await self._copy_fetched(consumer, ledger)
                except OffsetOutOfRange as error:
                    await self._skip_gap(consumer, topic, error)
                except DeletesMissed as error:
                    await self._skip_tombstones(error)
                    return False
                await self._pass_gaps(consumer, topic, ledger)
                if self._plan.follow and time.monotonic() >= look_s:
                    if _shape(await self._describe()) != _shape(topic):
                        return False
                    look_s = time.monotonic() + LOOK_S
        return True

    async def _skip_gap(self, consumer: AsyncConsumer, topic: Topic, error: OffsetOutOfRange) -> None:
        if not error.is_lost:
            raise error
        if not self._plan.skip_missing:
            raise CopyRefused(error.message, hint="to skip the lost records, use --skip-missing")
        self._warn(error.message)
        await consumer.seek(topic.name, int(error.metadata["partition"]), error.earliest)

    async def _skip_spared_jobs(self, topic: Topic) -> None:
        """Only its queue can read a waiting job that retention or a trim has passed."""
        if jobs := (await self._source.trim_topic(topic.name, "earliest", dry_run=True)).waiting_jobs:
            problem = f"the copy would lack {jobs:,} waiting job(s) from before the start of {topic.name}"
            if not self._plan.skip_missing:
                hint = "restore a backup of the topic to keep them, or use --skip-missing"
                raise CopyRefused(problem, hint=hint)
            self._warn(problem)

    async def _skip_tombstones(self, error: DeletesMissed) -> None:
        problem = f"source {error.message}, so the copy may have keys that the source has deleted"
        if not self._plan.skip_missing:
            raise CopyRefused(
                problem, hint=f"{OTHER_NAME}; to keep those keys, use --skip-missing"
            ) from error
        self._warn(problem)
        await self._describe()  # the session token then covers the compaction
        self._began[int(error.metadata["partition"])] = raft_index_in(self._source.session_token)

    async def _pass_gaps(self, consumer: AsyncConsumer, topic: Topic, ledger: Ledger) -> None:
        """Note removed tombstones after the last copied records, or the next run would report them."""
        step = Step(self.positions, self._began)
        for number, checkpoint in ledger.checkpoints.items():
            resumes_at = max(checkpoint.mark.offset, checkpoint.read_until)
            if resumes_at < _cursor(consumer, topic, number).needs_began_until:
                read_until = await consumer.position(topic.name, number)
                if read_until > resumes_at:
                    step.pass_gap(number, Checkpoint(checkpoint.mark, self._began[number], read_until))
        if step.after:
            await self._commit(step, ledger)

    async def _resume(self, consumer: AsyncConsumer, topic: Topic, ledger: Ledger) -> None:
        for number, (copied, _) in self.positions.items():
            offset = max(copied, ledger.checkpoints[number].read_until)
            partition, place = topic.partitions[number], f"{topic.name}/{number}"
            if offset > partition.high_watermark:
                problem = (
                    f"{place} was copied up to offset {offset}, but now ends at {partition.high_watermark}"
                )
                raise CopyRefused(problem, hint=OTHER_NAME)
            if offset < partition.start_offset:
                last = partition.start_offset - 1
                problem = f"{place}: the source deleted offsets {offset} to {last} before they were copied"
                if not self._plan.skip_missing:
                    raise CopyRefused(problem, hint="to skip the deleted records, use --skip-missing")
                self._warn(problem)
            await consumer.seek(topic.name, number, max(offset, partition.start_offset))
            _cursor(consumer, topic, number).began = self._began[number]

    async def _copy_fetched(self, consumer: AsyncConsumer, ledger: Ledger) -> None:
        """Wait briefly for records, and copy some that have arrived. Each that it takes is committed."""
        step, step_count = Step(self.positions, self._began), 1
        while step_count < _STEPS_AT_ONCE:
            try:
                source = await consumer.getbatch(0 if step.count else WAIT_MS, merged=True)
            except QuorumlogError:
                if step.count:  # the caller may continue after the error, from the consumer's position
                    await self._commit(step, ledger)
                raise
            if source is None:
                break
            columns, first = SourceColumns(source, self._plan.new_name, _overhead_bytes), 0
            while (first := step.add(source, columns, first)) < len(source):
                await self._commit(step, ledger)
                step, step_count = Step(self.positions, self._began), step_count + 1
        if step.count:
            await self._commit(step, ledger)

    async def _commit(self, step: Step, ledger: Ledger) -> None:
        batches = step.batches(ledger, CODECS[self._plan.compression], time.time_ns() // 1_000_000)
        deadline = connection_of(self._target).deadline()
        await self._transactor.commit(batches, Conditions(step.guards(ledger)), deadline)
        self.positions |= step.after
        ledger.checkpoints |= step.checkpoints
        self.copied += step.count

    async def _group_offsets(self, name: str) -> dict[int, int]:
        group = await self._source.describe_group(name, consistency="linearizable")
        if group.kind == "queue":
            raise CopyRefused(
                f"{name} is a queue: its progress cannot be copied as offsets",
                hint=f"to move the queue, restore a backup; without --group {name}, the queue runs the "
                "copy's completed and cancelled jobs too",
            )
        offsets = {number: at for (topic, number), at in group.offsets.items() if topic == self._plan.topic}
        if not offsets:
            raise CopyRefused(f"group {name} has no offsets in {self._plan.topic}")
        return offsets

    async def _move_group(self, name: str, offsets: dict[int, int]) -> None:
        """Set a consumer group's offsets in the target cluster, except where the group is already ahead."""
        try:
            there = (await self._target.describe_group(name, consistency="linearizable")).offsets
        except UnknownGroup:
            there = {}
        wanted = {TopicPartition(self._plan.new_name, number): at for number, at in offsets.items()}
        if ahead := {place: at for place, at in wanted.items() if at > there.get(place, -1)}:
            await self._target.commit_offsets(name, ahead)
        self.groups[name] = {place.partition: max(at, there.get(place, 0)) for place, at in wanted.items()}


def _cursor(consumer: AsyncConsumer, topic: Topic, number: int) -> Cursor:
    cursor = consumer._core.cursors[TopicPartition(topic.name, number)]
    assert isinstance(cursor, Cursor), "a copy does not read in reverse"
    return cursor


def _shape(topic: Topic) -> tuple[int, int]:
    return topic.topic_id, len(topic.partitions)


async def _cluster_id(client: AsyncClient, role: str) -> bytes:
    if cluster_id := await connection_of(client).cluster_id(_CLUSTER_ID_WAIT_MS):
        return cluster_id
    hint = "check that the cluster has a leader, and that all its members are up"
    raise CopyRefused(f"the {role} cluster has not been assigned a cluster id yet", hint=hint)
