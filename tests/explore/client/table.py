"""An AsyncTable, in memory or in a file, on a real embedded log in virtual time.

A seed draws native and Kafka transactions, bursts, writes through the table, slow and broken streams,
outages, snapshots, compaction, added partitions, recreated topics, and closes and crashes of the table.

- In every turn of the event loop, lookups return at once, unless the table has a reason to reload.
- They show only states between native transactions, and never go back (table_history.py).
- The table reaches the last stable offsets, and put() returns, unless a native transaction lies beyond them.
"""

import asyncio
import shutil
import tempfile
from contextlib import ExitStack, suppress
from itertools import count
from pathlib import Path as FilePath
from types import SimpleNamespace
from unittest.mock import patch

import quorumlog
from quorumlog.client import GuardFailed
from quorumlog.client.connection.link import lost
from quorumlog.client.consumer.fetching.admission import Admission
from quorumlog.client.table.cuts import Cuts
from quorumlog.client.table.file_store import FileStore
from quorumlog.client.table.follower import TableFollower
from quorumlog.client.table.store import MemoryStore
from quorumlog.embedded.link import LocalLink
from quorumlog.node.base.refusal import shutting_down
from quorumlog.node.service.fetch_stream.ends import Ends
from quorumlog.node.service.fetch_stream.stream import FetchStream
from quorumlog.proto.partitioning import partition_of_key
from quorumlog.proto.service_pb2 import DescribeTopicRequest
from tests.explore.client.model import Model
from tests.explore.client.paths import Path
from tests.explore.client.table_history import History, Shown
from tests.explore.model import kafka
from tests.explore.model.machine import MEMORY
from tests.explore.model.world import World
from tests.support.client.tables import Waits, at_once, forget_native_transactions

TOPIC = "t"
STEPS = 40
KEYS = 6  # of each partition
PATIENCE_S = 60  # of virtual time
SETTINGS = {"log.segment_bytes": "64KiB", "log.segment_entries": 8}


class Program:
    """One run: it writes in one task, and looks at the table in every turn of the loop."""

    def __init__(self, random, reached, root):
        self._random = random
        self._reached = reached
        self._root = root
        self._file = root / "table-0" if random.random() < 0.5 else None
        self._numbers = count(1)
        self._histories = {}  # by topic id
        self._grown = set()  # the ids of topics that have gained partitions
        self._open = {}  # by Kafka transaction: its records
        self._table = None  # while it is loaded
        self._looked_at = None  # the table's number of changes, at the last full look
        self._loaded_from = None  # the table's last load is of this `_source`, or a later one
        self._is_reloading = False
        self._delay_s = 0  # of each response of a fetch stream
        self._breaks_in = 0  # responses; 0: never
        self._is_down = False  # for fetch streams and for descriptions of the topic

    async def run(self):
        random = self._random
        steps = {self.transact: 6, self.burst: 2, self.put: 2, self.wait: 3, self.settle: 2}
        optional = {
            self.write_as_kafka: 4,
            self.slow_down: 2,
            self.lag: 0.7,
            self.break_stream: 1.5,
            self.outage: 0.5,
            self.install_snapshot: 1.5,
            self.add_partition: 0.7,
            self.recreate: 0.3,
            self.reopen: 1,
        }
        steps |= {step: weight for step, weight in optional.items() if random.random() < 0.7}
        if self.write_as_kafka in steps:
            steps[self.end_kafka_transaction] = 2.5
        async with quorumlog.open_async(self._root / "data", settings=SETTINGS) as self._log:
            self._raft_group = kafka.raft_group_of(self._log)
            await self._create()
            await self._open_table()
            for step in [*random.choices(list(steps), list(steps.values()), k=STEPS), self.finish]:
                try:
                    async with asyncio.timeout(PATIENCE_S):
                        await step()
                except TimeoutError:
                    raise AssertionError(f"the table stalls in the step {step.__name__}") from None
        for history in self._histories.values():
            history.check()

    @property
    def _topic(self):
        return self._raft_group.machine.topics.named(TOPIC)

    @property
    def _history(self):
        return self._histories.setdefault(self._topic.topic_id, History())

    @property
    def _source(self):
        """It changes with every reason to reload."""
        topic = self._topic
        return topic and (topic.topic_id, self._raft_group.machine.redactions.last_index(topic.topic_id))

    @property
    def _stable_offsets(self):
        return [each.stable_offset for each in self._topic.partitions]

    # Looking.

    def look(self):
        if (table := self._table) is None or table._is_closed:
            return
        follower = table._follower
        if not (follower._loaded and follower._is_whole):
            if not self._is_reloading and self._source == self._loaded_from:
                raise Waits("lookups wait, although the table has no reason to reload")
            if not self._is_reloading:
                self._loaded_from, self._is_reloading = self._source, True
            return
        self._is_reloading = False
        size = at_once(table.count())
        if self._looked_at != follower._changes:
            self._looked_at, items = follower._changes, dict(at_once(table.items()))
            assert size == len(items)
            for key in {*items, *(key for each in follower.positions for key in _keys_of(each))}:
                assert at_once(table.get(key)) == items.get(key)
                if self._file is None:
                    found = table._peek(key)
                    assert (found and found[0].value) == items.get(key)
            history = self._histories.setdefault(follower.topic_id, History())
            history.shown.append(Shown(dict(follower.positions), items))

    async def settle(self):
        """Wait until the table has all that it may not hold back."""
        if self._history.has_transaction_beyond(offsets := self._stable_offsets):
            await asyncio.sleep(0.1)
            return
        self._reached["reaching the stable offsets of open transactions"] += bool(self._open)
        follower = self._table._follower
        while not (  # noqa: ASYNC110 - virtual time
            follower.topic_id == self._topic.topic_id
            and follower._is_whole
            and all(follower.positions.get(number, 0) >= end for number, end in enumerate(offsets))
        ):
            await asyncio.sleep(0.05)

    async def wait(self):
        await asyncio.sleep(self._random.choice([0, 1e-4, 1e-3, 0.02, 1.5, 6]))

    async def finish(self):
        await self._end_kafka_transactions()
        await self.settle()
        await asyncio.sleep(0.01)
        await self._close_table()

    # Writing.

    def _draw_records(self, most, partitions=None):
        """Return partition, key and value of some records. Each value is unique, or a tombstone."""
        random = self._random
        size = random.choice([0, 0, 300, 3000])
        numbers = random.choices(partitions or range(len(self._topic.partitions)), k=random.randint(1, most))
        values = [(b"%d" % next(self._numbers)).ljust(size) for _ in numbers]
        return [
            (number, random.choice(_keys_of(number)), value if random.random() < 0.85 else None)
            for number, value in zip(numbers, values, strict=True)
        ]

    async def transact(self):
        records = self._draw_records(self._random.choice([3, 8, 40]))
        async with self._log.transaction() as transaction:
            for partition, key, value in records:
                transaction.send(TOPIC, value, key, partition=partition)
        stored = zip(transaction.result.records, records, strict=True)
        self._history.add_transaction([(at.partition, at.offset, *record[1:]) for at, record in stored])

    async def burst(self):
        records = self._draw_records(60)
        async with self._log.producer() as producer:
            sent = [await producer.submit(TOPIC, value, key, partition=at) for at, key, value in records]
        for future, (partition, key, value) in zip(sent, records, strict=True):
            self._history.add(partition, (await future).offset, key, value)

    async def put(self):
        """Write through the table, to a partition without an open transaction."""
        random, partitions = self._random, self._topic.partitions
        key = b"%d of %d" % (random.randrange(KEYS), len(partitions))  # so that it stays in its partition
        is_blocked = partitions[partition_of_key(key, len(partitions))].first_open is not None
        if is_blocked or self._history.has_transaction_beyond(self._stable_offsets):
            return
        value = b"%d" % next(self._numbers) if random.random() < 0.8 else None
        read = random.choice([False, False, None, await self._table.entry(key)])
        if self._open and self._topic.topic_id in self._grown:
            read = False  # a condition would guard every partition, and so wait for the open transaction
        with suppress(GuardFailed):
            written = await self._table.put(key, value, if_unchanged=read)
            self._history.add(written.partition, written.offset, key, value)
            assert await self._table.get(key) == value
        self._reached["put() beside an open transaction"] += bool(self._open)

    async def write_as_kafka(self):
        name = self._random.choice("ab")
        partitions = self._random.choices(range(len(self._topic.partitions)), k=self._random.randint(1, 2))
        records = self._draw_records(10, partitions)
        outgoing = [
            SimpleNamespace(partition=at, key=key, value=value, headers=()) for at, key, value in records
        ]
        await kafka.add_partitions(self._log, name, TOPIC, sorted(set(partitions)))
        stored = await kafka.send_as_kafka(self._log, TOPIC, outgoing, 1, name)
        own = self._open.setdefault(name, [])
        own += [(at, offset, *rest) for (at, *rest), (offset, _) in zip(records, stored, strict=True)]

    async def end_kafka_transaction(self):
        if self._open:
            name, ending = (
                self._random.choice(list(self._open)),
                self._random.choice(["commit"] * 2 + ["abort"]),
            )
            await kafka.end_transaction(self._log, name, ending)
            for each in self._open.pop(name) if ending == "commit" else ():
                self._history.add(*each)
            self._open.pop(name, None)

    async def _end_kafka_transactions(self):
        while self._open:
            await self.end_kafka_transaction()

    # The topic and the table.

    async def _create(self):
        random = self._random
        compaction = {"cleanup": "compact", "max_compaction_lag": "1s"} if random.random() < 0.5 else {}
        await self._log.create_topic(TOPIC, random.choice([1, 2, 3, 5]), **compaction)

    async def add_partition(self):
        self._grown.add(self._topic.topic_id)
        await self._log.add_partitions(TOPIC, len(self._topic.partitions) + 1, force=True)

    async def recreate(self):
        await self._end_kafka_transactions()
        await self._log.delete_topic(TOPIC)
        await self._create()
        await self.settle()  # a write to a table that has not noticed the change is another test's subject

    async def reopen(self):
        """Close the table at any point, or take its file as a crash would leave it."""
        await self.transact()
        await self.wait()
        if self._file is not None and self._random.random() < 0.5:
            copy = self._root / f"table-{next(self._numbers)}"
            for each in self._root.glob(f"{self._file.name}*"):
                if each.name in (self._file.name, f"{self._file.name}-wal"):
                    shutil.copy(each, f"{copy}{each.name.removeprefix(self._file.name)}")
            self._file = copy
        await self._close_table()
        await self._end_kafka_transactions()  # the first load reads to the end
        await self._open_table()

    async def _open_table(self):
        self._loaded_from, self._looked_at = self._source, None
        self._table = await self._log.table(TOPIC, store=self._file).__aenter__()

    async def _close_table(self):
        table, self._table = self._table, None
        await table.close()

    # Faults.

    async def slow_down(self):
        self._delay_s = self._random.choice([0, 1e-3, 0.03, 0.3])

    async def lag(self):
        """Delay the table so much that compaction removes records which it has yet to read."""
        self._delay_s = 3
        for _ in range(6):
            await self.transact()
            await asyncio.sleep(self._random.choice([0, 2]))
        self._delay_s = 0

    async def break_stream(self):
        self._breaks_in = self._random.randint(1, 4)

    async def outage(self):
        """The streams break, and the table's periodic look at its topic fails."""
        await self.transact()
        self._is_down = True
        await asyncio.sleep(self._random.choice([0.5, 7, 45]))
        self._is_down = False

    async def install_snapshot(self):
        forget_native_transactions(self._raft_group)

    def faults(self):
        """Yield the patches through which the faults act."""
        send, call, initialize = FetchStream._send, LocalLink.call, Admission.__init__

        async def faulty_send(stream, *arguments):
            await asyncio.sleep(self._delay_s)
            self._breaks_in -= 1
            if self._is_down or self._breaks_in == 0:
                self._reached["a broken stream"] += 1
                raise shutting_down()
            await send(stream, *arguments)

        async def faulty_call(link, target, request, timeout_s):

            if self._is_down and isinstance(request, DescribeTopicRequest):
                raise lost(target.address, "the model's outage")
            return await call(link, target, request, timeout_s)

        yield patch.object(FetchStream, "_send", faulty_send)
        yield patch.object(LocalLink, "call", faulty_call)
        if buffer_bytes := self._random.choice([0, 1, 20_000]):  # a transaction's partitions arrive apart
            yield patch.object(
                Admission, "__init__", lambda own, core, _: initialize(own, core, buffer_bytes)
            )


def _keys_of(partition):
    return [b"%d/%d" % (partition, number) for number in range(KEYS)]


def play(random, reached):
    with tempfile.TemporaryDirectory(prefix="quorumlog-table-", dir=MEMORY) as root, ExitStack() as stack:
        program, world = Program(random, reached, FilePath(root)), World()
        for each in program.faults():
            stack.enter_context(each)
        stack.callback(world.close)
        stack.callback(setattr, world, "on_turn", lambda: None)
        world.on_turn = program.look
        world.run(program.run())
        assert not world.problems


THRESHOLDS = {
    "client.table.cuts.HELD_BYTES_MAX": (0, 1_000, 10_000),
    "client.table.file_store._PAGE": (1, 5),
    "client.table.follower.STEP_RECORDS": (1, 4),
    "client.table.store.STEP_RECORDS": (1, 4),
    "client.table.file_store.STEP_RECORDS": (1, 4),
    "client.table.file_store._GATHERED_BYTES_MAX": (1, 1_000, 64 << 20),
    "client.table.follower._LOOK_S": (0.01, 0.5),
    "client.consumer.buffer._TAIL_RECORDS_MAX": (1, 10),
    "client.consumer.core._LONG_TURN_RECORDS": (2, 10),
    "node.reading.backlog._FRESH_MAX": (1, 2),
}
PATHS = {
    "a broken stream": None,
    "put() beside an open transaction": None,
    "reaching the stable offsets of open transactions": None,
    "a load in several parts": Path(FileStore, "load", lambda own, *_, **__: own._database.in_transaction),
    "purging during a load": Path(FileStore, "purge", lambda own, _: own._gathered.rows),
    "staging in memory": Path(MemoryStore, "stage"),
    "staging in a file": Path(FileStore, "stage"),
    "closing a file with staged records": Path(
        FileStore, "close", lambda own: own._opened and own._has_staged
    ),
    "resuming after staged records": Path(MemoryStore, "open", lambda own, source: own._replaced),
    "purging tombstones among staged records": Path(FileStore, "purge", lambda own, _: own._has_staged),
    "a reload": Path(TableFollower, "_begin_again", lambda own: own._loaded),
    "a cut that compaction extends": Path(Cuts, "_extend", lambda own: own.cut and own._ends.is_thinned),
    "an end beyond the stable offset": Path(
        Ends, "_unstable_end", after=lambda end, own, number: end > own.topic.partitions[number].stable_offset
    ),
    "a batch from before a snapshot": Path(Ends, "_may_be_in_transaction"),
}


def _adjust(values):
    """No run writes 4 MiB, so most get a lower limit."""
    if len(values) % 4 != 3:
        values.setdefault("client.table.cuts.HELD_BYTES_MAX", 2_000)


MODEL = Model("table", play, THRESHOLDS, PATHS, gate_runs=50, adjust=_adjust)
