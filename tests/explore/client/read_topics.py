"""Topics: writes to an embedded log, knows what it holds, and breaks the way from it to its readers."""

import asyncio
import tempfile
import time
from contextlib import ExitStack
from itertools import count
from pathlib import Path
from random import Random
from typing import NamedTuple

import quorumlog
from quorumlog.client.aio import connection_of
from quorumlog.client.base import errors
from quorumlog.client.connection.link import ProduceStream, lost
from tests.explore.model.machine import MEMORY
from tests.explore.model.world import World

PATIENCE_S = 60  # more than any backoff or session timeout
POISON = b"!"  # a value that begins with it cannot be deserialized


class Written(NamedTuple):
    timestamp_ms: int
    key: bytes | None
    value: bytes | None
    headers: tuple


class Partition:
    """What was written to a partition. A record is noted before it is sent, so no reader is ahead of it."""

    def __init__(self, topic, number):
        self.place = topic, number
        self.records = []  # by offset
        self.batch_starts = []  # by offset: the first offset of the batch that it was produced in
        self.starts = [0]  # the start offsets that it has had

    def __repr__(self):
        return "{}/{}".format(*self.place)

    @property
    def start(self):
        return self.starts[-1]

    @property
    def end(self):
        return len(self.records)

    def check(self, record, deserializer=None):
        assert record.offset < self.end, f"{self}: offset {record.offset} was never written"
        written = self.records[record.offset]
        if deserializer is not None and written.value is not None:
            written = written._replace(value=deserializer(written.value))
        found = Written(record.timestamp_ms, record.key, record.value, record.headers)
        assert found == written, f"{self}: the record at offset {record.offset} differs"


class Topics:
    """Its steps run on the log's event loop, one at a time."""

    def __init__(self, random, log):
        self.partitions = {}  # by topic and number
        self.delay_s = 0  # of each response
        self._random, self._log = random, log
        self._numbers = count()
        self._streams = {"fetch": [], "join": []}
        self._refusals = self._joins_at_s = 0
        # An undivided response needs small, uncompressed batches, so many runs have no others.
        self._is_plain = random.random() < 0.6
        self._codecs, self._header_counts = [None, None, "lz4", "zstd"], [0] * 9 + [1]
        self._record_counts = [1, 1, 2] if self._is_plain else [1, 1, 3, 8, 20]
        self.faults = {each: 1 for each in (self.cut, self.slow_down, self.refuse) if random.random() < 0.5}

    def let_records_grow(self):
        """Write small batches that take much more memory once they are decoded."""
        self._header_counts = self._random.choice([[0] * 9 + [1], [2], [0, 1, 12]])
        self._codecs, self._record_counts = self._random.choice([["zstd"], self._codecs]), [1, 1, 2]

    async def begin(self, **counts):
        for name, partition_count in counts.items():
            await self.create(name, partition_count)
        link = self._log._link
        connection_of(self._log).random = Random(0).random  # the jitter of backoffs, so that a seed repeats
        open_fetch, open_join = link.open_fetch, link.open_join

        def open_faulty_fetch(target):
            if self._refusals:
                self._refusals -= 1
                raise errors.Busy("the node's consumers read too many partitions")
            return self._faulty("fetch", open_fetch(target))

        def open_faulty_join(target):
            if time.monotonic() < self._joins_at_s:
                raise lost(target.address, "the connection was refused")
            return self._faulty("join", open_join(target))

        link.open_fetch, link.open_join = open_faulty_fetch, open_faulty_join

    def _faulty(self, kind, stream):
        self._streams[kind].append(faulty := _FaultyStream(stream, self))
        return faulty

    def of(self, topic):
        return [each for each in self.partitions.values() if each.place[0] == topic]

    # Changes.

    async def create(self, topic, partition_count):
        await self._log.create_topic(topic, partition_count)
        self.partitions |= {(topic, number): Partition(topic, number) for number in range(partition_count)}

    async def recreate(self, topic):
        await self._log.delete_topic(topic)
        await self.create(topic, len(self.of(topic)))

    async def grow(self, topic):
        number = len(self.of(topic))
        self.partitions[topic, number] = Partition(topic, number)
        await self._log.add_partitions(topic, number + 1, force=True)

    async def trim(self):
        """Trim a partition of the topic "a". An error for deleted records does not name its topic."""
        partition = self._random.choice(self.of("a"))
        partition.starts.append(self._random.randint(partition.start, partition.end))
        await self._log.trim_topic("a", partition.start, partition=partition.place[1])

    async def write(self):
        """Write a record or two to some partitions, or to all."""
        every = list(self.partitions.values())
        await self._append(self._random.sample(every, self._random.choice([1, 1, 2, len(every)])))

    async def write_backlog(self):
        """Write many batches to one partition, and a few to each of the others."""
        every = list(self.partitions.values())
        hot = self._random.choice(every)
        for _ in range(self._random.choice([3, 6, 12])):
            await self._append({hot: None, self._random.choice(every): None})
        await self._append(every)

    async def _append(self, partitions):
        choice = self._random.choice
        codec = None if self._is_plain else choice(self._codecs)
        async with self._log.transaction(compression_type=codec) as transaction:
            for partition in partitions:
                first = partition.end
                for _ in range(choice(self._record_counts)):
                    partition.records.append(record := self._record())
                    partition.batch_starts.append(first)
                    topic, number = partition.place
                    transaction.send(topic, record.value, record.key, record.headers, number, record[0])

    def _record(self):
        choice, number = self._random.choice, next(self._numbers)
        value = choice([b"%d" % number] * 20 + [None, b"", POISON])
        if value and not self._is_plain:
            value += b"v" * choice([0, 0, 0, 500])
        headers = tuple((f"n{each}", b"%d" % number) for each in range(choice(self._header_counts)))
        return Written(number, choice([None, b"k%d" % number]), value, headers)

    # Faults.

    async def cut(self, kind="fetch"):
        """Break streams, so that the responses in flight are lost."""
        while self._streams[kind]:
            self._streams[kind].pop().cancel()

    async def cut_members(self, outage_s=0):
        self._joins_at_s = time.monotonic() + outage_s
        await self.cut("join")

    async def slow_down(self):
        self.delay_s = self._random.choice([0, 0.001, 0.004])

    async def refuse(self):
        self._refusals = self._random.choice([1, 2])
        await self.cut()


class _FaultyStream(ProduceStream):
    def __init__(self, stream, topics):
        self._stream, self._topics = stream, topics
        self._is_cut = False
        self.accepted, self.write, self.put = stream.accepted, stream.write, stream.put

    @property
    def is_free(self):
        return self._stream.is_free

    async def read(self):
        response = await self._stream.read()
        if self._topics.delay_s:
            await asyncio.sleep(self._topics.delay_s)
        if self._is_cut:
            raise lost("embedded", "the connection was reset")
        return response

    def cancel(self):
        self._is_cut = True
        self._stream.cancel()


def in_virtual_time(program):
    """Run the coroutine function `program` with a new embedded log."""

    async def run(directory):
        async with quorumlog.open_async(directory) as log:
            await program(log)

    with tempfile.TemporaryDirectory(prefix="quorumlog-consume-", dir=MEMORY) as root, ExitStack() as stack:
        world = World()
        stack.callback(world.close)
        world.run(run(Path(root) / "data"))
        assert not world.problems
