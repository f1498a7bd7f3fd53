"""Consumers of a group, which die, sleep and come back late, and what the group may rely on.

G1, G3  once a partition was given to a consumer, no commit under an older grant counts   GroupHistory
G2      every record below a committed offset was processed, or retention took it        GroupHistory
G5      once everything heals the group catches up, and one consumer reads each partition Workers.done
G10     no consumer is sent to an offset that its replica does not have                  Workers
"""

from __future__ import annotations

import asyncio
import random
from collections import Counter
from collections.abc import Callable, Iterable
from typing import TYPE_CHECKING

from quorumlog.client.base.errors import OffsetOutOfRange, QuorumlogError, RecordTrimmed
from quorumlog.client.base.records import Record
from quorumlog.client.consumer.consumer import AsyncConsumer
from quorumlog.client.transaction.processor import AsyncProcessor
from quorumlog.node.machine.part import STAMP_BITS
from quorumlog.proto import entry_pb2, service_pb2
from tests.explore.simulation.loop import SimulatedLoop
from tests.explore.simulation.program import Program

if TYPE_CHECKING:
    from tests.explore.simulation.cluster import Cluster

WORKERS, PROCESSORS = GROUPS = "workers", "processors"
RESULTS = "results"  # the topic that processors write to


class Workers:
    """Some processes that share a topic. One after the other is killed, or sleeps, and another one starts."""

    group = WORKERS

    def __init__(self, cluster: Cluster, topic: str, partitions: int, count: int, pause_s: float) -> None:
        """`count`: of processes. `pause_s`: between two such events."""
        self._history = cluster.history.groups[self.group]
        self._partitions = partitions
        self._consumers: dict[Program, AsyncConsumer[bytes, bytes]] = {}  # the last one of each program
        self._cluster = cluster
        self._topic = topic
        self._pause_s = pause_s
        self._random = random.Random(cluster.random.random())
        self._is_working = True
        self._loop = SimulatedLoop(cluster.events)
        cluster.loops.append(self._loop)
        self._programs = [self._start(number) for number in range(count)]
        self._loop.spawn(self._replace())
        if self.group != PROCESSORS:
            operator = Program(cluster, "operator")
            operator.loop.spawn(self._seek(operator))

    @property
    def done(self) -> bool:
        """Has the group processed everything that there is, and does one worker read each partition?"""
        return self.lag == 0 and self._is_shared()

    @property
    def lag(self) -> int:
        """How many records the group has not done, by the leader's state; -1: not known."""
        return self._history.lag(self._cluster, self._topic)

    def _is_shared(self) -> bool:
        readers = Counter(
            partition
            for program, consumer in self._consumers.items()
            if not program.loop.dead
            for partition in consumer._core.cursors
        )
        return len(readers) == self._partitions == readers.total()

    def finish(self) -> None:
        """Harm no process any more."""
        self._is_working = False

    def _start(self, number: int) -> Program:
        program = Program(self._cluster, f"{self.group}{number}")
        program.loop.spawn(self._work(program))
        return program

    async def _replace(self) -> None:
        while self._is_working:
            await asyncio.sleep(self._random.expovariate(1 / self._pause_s))
            if not self._is_working:
                return
            number = self._random.randrange(len(self._programs))
            old = self._programs[number].loop
            if self._random.random() < 0.6:
                old.die()
            else:  # it is taken for dead, and wakes up beside its successor
                old.paused_until = self._cluster.events.now + self._random.choice((0.5, 3.0, 9.0))
            self._programs[number] = self._start(number)

    async def _seek(self, operator: Program) -> None:
        """Have the group do some records again, while it reads."""
        while self._is_working:
            await asyncio.sleep(self._random.expovariate(1 / self._pause_s))
            try:
                found = (await operator.client.describe_group(self.group)).offsets
                offsets = {place: offset for place, offset in found.items() if place.topic == self._topic}
                if offsets and self._is_working:
                    place = self._random.choice(sorted(offsets))
                    await operator.client.seek_group(
                        self.group, {place: self._random.randint(0, offsets[place])}
                    )
            except QuorumlogError as error:
                self._cluster.trace(f"operator: {error!r}")

    async def _work(self, program: Program) -> None:
        while True:
            try:
                async with self._consumer(program) as consumer:
                    if consumer._options.commit == "after" and program.random.random() < 0.5:
                        await self._one_by_one(program, consumer)
                    else:
                        await self._many_at_once(program, consumer)
            except RecordTrimmed as error:  # the group has moved past the records that retention took
                self._cluster.trace(f"{program.name}: {error!r}")
            except OffsetOutOfRange as error:
                self._cluster.fail(f"{program.name}: {error!r}")
            except QuorumlogError as error:
                self._cluster.trace(f"{program.name}: {error!r}")
                await asyncio.sleep(0.2)

    def _consumer(self, program: Program) -> AsyncConsumer[bytes, bytes]:
        async def assigned(_: object) -> None:
            while consumer._membership is None:  # noqa: ASYNC110
                await asyncio.sleep(0)
            self._history.granted(consumer._membership.holdings.assignments)

        consumer: AsyncConsumer[bytes, bytes] = program.client.consumer(
            self._topic,
            group=self.group,
            commit="manual" if program.random.random() < 0.3 else "after",
            session_timeout_ms=4_000,
            commit_interval_ms=300,
            on_assigned=assigned,
        )
        self._consumers[program] = consumer
        return consumer

    async def _one_by_one(self, program: Program, consumer: AsyncConsumer[bytes, bytes]) -> None:
        async for record in consumer:
            await self._process(program, record)

    async def _many_at_once(self, program: Program, consumer: AsyncConsumer[bytes, bytes]) -> None:
        while True:
            for record in await consumer.getmany(timeout_ms=200, max_records=program.random.choice((1, 5))):
                await self._process(program, record)
            if consumer._options.commit == "manual":
                await consumer.commit()

    async def _process(self, program: Program, record: Record[bytes, bytes]) -> None:
        if self._is_working:
            await asyncio.sleep(program.random.choice((0.0, 0.0, 0.0, 0.01, 0.3)))
        self._history.processed(record.topic, record.partition, record.offset)


class Processors(Workers):
    """Processes that write a result for each record, together with the offsets.

    T2  each record has one result, in one command with its offset, whatever dies
    """

    group = PROCESSORS

    async def _work(self, program: Program) -> None:
        while True:
            processor: AsyncProcessor[bytes, bytes] = program.client.processor(
                self._topic, group=self.group, session_timeout_ms=4_000
            )
            self._consumers[program] = processor._consumer
            try:
                async with processor:
                    async for batch in processor:
                        for record in batch:
                            value = b"=%s/%d/%d;" % (record.topic.encode(), record.partition, record.offset)
                            self._cluster.history.sends(value)
                            batch.send(RESULTS, value)
                        if self._is_working:
                            await asyncio.sleep(program.random.choice((0.0, 0.01, 0.3)))
            except QuorumlogError as error:
                self._cluster.trace(f"{program.name}: {error!r}")
                await asyncio.sleep(0.2)


class GroupHistory:
    """Compares the commits of one group with what was processed."""

    def __init__(self, name: str, fail: Callable[[str], None]) -> None:
        self.name = name
        self.commits = 0
        self._fail = fail
        self._processed: dict[tuple[str, int], set[int]] = {}
        self._committed: dict[tuple[int, int], int] = {}  # by topic id and partition
        self._grants: dict[tuple[int, int], int] = {}  # the newest that a worker was told of

    def processed(self, topic: str, partition: int, offset: int) -> None:
        """A worker is done with a record."""
        self._processed.setdefault((topic, partition), set()).add(offset)

    def result(self, value: bytes, index: int) -> None:
        """An entry has a processor's result."""
        topic, partition, offset = value.strip(b"=;").decode().split("/")
        place = topic, int(partition)
        if int(offset) in self._processed.get(place, ()):
            self._fail(f"entry {index}: {value!r} is there twice")
        self.processed(*place, int(offset))

    def granted(self, given: Iterable[service_pb2.GroupOffset]) -> None:
        """A worker has these partitions now."""
        for each in given:
            place = each.topic_id, each.partition
            self._grants[place] = max(each.granted_at, self._grants.get(place, 0))

    def committed(
        self,
        commit: entry_pb2.CommitOffsets,
        names: dict[int, str],
        starts: Callable[[int, int], int],
        index: int,
    ) -> None:
        """An entry has this commit, and it was accepted."""
        self.commits += 1
        for each in commit.topics:
            for partition, offset, granted_at in zip(
                each.partitions, each.offsets, each.granted_at, strict=True
            ):
                place = each.topic_id, partition
                newest = self._grants.get(place, 0)
                if granted_at < newest and newest >> STAMP_BITS < index:
                    self._fail(f"entry {index}: {place} was committed under {granted_at}, after {newest}")
                known = self._committed.get(place, 0)
                done = self._processed.get((names[each.topic_id], partition), set())
                start = starts(*place)
                missing = [one for one in range(max(known, start), offset) if one not in done]
                if missing:
                    self._fail(
                        f"entry {index}: {place} is committed at {offset}; {missing[:5]} were never processed"
                    )
                self._committed[place] = max(known, offset)

    def sought(self, seek: entry_pb2.SeekGroup, names: dict[int, str], index: int) -> None:
        """An entry has this seek, and it was accepted: what comes behind is to be processed again."""
        for each in seek.topics:
            for partition, offset in zip(each.partitions, each.offsets, strict=True):
                self._committed[each.topic_id, partition] = offset
                place = names[each.topic_id], partition
                self._processed[place] = {one for one in self._processed.get(place, ()) if one < offset}

    def lag(self, cluster: Cluster, name: str) -> int:
        """Return how many records of a topic are not committed, by the leader's state; -1: not known."""
        leader = cluster.leader
        if leader is None:
            return -1
        group, topic = leader.machine.groups.named(self.name), leader.machine.topics.named(name)
        if group is None or topic is None or topic.topic_id not in group.topics:
            return -1
        return sum(group.lag(topic))
