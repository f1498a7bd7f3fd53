"""A loaded table never shows a part of a native transaction, and its lookups do not wait for the cluster."""

import asyncio
import shutil
from collections import Counter
from contextlib import closing
from types import SimpleNamespace
from unittest.mock import PropertyMock, patch

import pytest

import quorumlog
from quorumlog.client import AsyncClient, GuardFailed
from quorumlog.client.consumer.fetching.admission import Admission
from quorumlog.client.consumer.topic_ends import TopicEnds
from quorumlog.client.table import cuts, follower
from quorumlog.client.table.file_store import FileStore
from quorumlog.client.table.follower import TableFollower
from quorumlog.proto import records_pb2, records_pb2_grpc, service_pb2
from quorumlog.proto.partitioning import partition_of_key
from quorumlog.proto.service_pb2 import FetchStreamRequest
from tests.explore.model.kafka import add_partitions, end_transaction, raft_group_of, send_as_kafka
from tests.explore.model.world import World
from tests.support.client.tables import at_once, forget_native_transactions
from tests.support.local_node import TIMEOUT_S
from tests.support.node.fetch_stream import as_log
from tests.support.waiting import until

TOPIC = "accounts"
KIB = 1024


class Ledger:
    """Writes transactions, and checks that tables show only the states between them."""

    def __init__(self):
        self.states = [{}]
        self.shown = []  # the number of each state that a read could have seen, or None for a mixed one
        self.early_steps = 0  # that left the table between two cuts

    async def write(self, client, keys, partitions, *, size=10, deleted=()):
        """Give the keys a new value, and delete others. A key's number chooses its partition."""
        value = (b"%d" % len(self.states)).ljust(size)
        changes = dict.fromkeys(keys, value) | dict.fromkeys(deleted)
        state = self.states[-1] | {b"%d" % key: each for key, each in changes.items()}
        self.states.append({key: each for key, each in state.items() if each is not None})
        async with client.transaction() as transaction:
            for key, each in changes.items():
                transaction.send(TOPIC, each, b"%d" % key, partition=key % partitions)

    def note(self, items):
        state = dict(items)
        self.shown.append(self.states.index(state) if state in self.states else None)

    async def reached_by(self, table):
        """Read the table until it has the last state."""

        async def is_current():
            self.note(at_once(table.items()))
            assert None not in self.shown
            return self.shown[-1] == len(self.states) - 1

        await until(is_current, pause_s=0.002)
        assert self.shown == sorted(self.shown)


@pytest.fixture
def ledger(monkeypatch):
    """It also looks after each change of a store, because another thread may read at any moment."""
    ledger, apply = Ledger(), TableFollower._apply

    def watched(follower, records, write):
        apply(follower, records, write)
        ledger.early_steps += follower._loaded and write == follower._store.stage
        if follower._loaded:
            ledger.note((key, entry.value) for key, entry in follower._store.items())

    monkeypatch.setattr(TableFollower, "_apply", watched)
    return ledger


@pytest.fixture
async def client(node):
    async with AsyncClient(node.address) as client:
        yield client


@pytest.fixture
def small_buffer():
    """Consumers have credit for one batch at a time, so a transaction's partitions arrive apart."""
    initialize = Admission.__init__
    with patch.object(Admission, "__init__", lambda self, core, _: initialize(self, core, 1)):
        yield


@pytest.mark.parametrize("in_file", [False, True], ids=["memory", "file"])
@pytest.mark.parametrize("partitions", [1, 7])
async def test_transactions_larger_than_a_poll_appear_whole(client, ledger, tmp_path, partitions, in_file):
    await client.create_topic(TOPIC, partitions)
    await ledger.write(client, range(700), partitions)
    async with client.table(TOPIC, store=tmp_path / "table" if in_file else None) as table:
        await ledger.write(client, range(700), partitions)
        await ledger.write(client, range(100, 800), partitions, deleted=range(50))
        await ledger.write(client, range(3), partitions)
        await ledger.reached_by(table)
    assert not ledger.early_steps


@pytest.mark.usefixtures("small_buffer")
async def test_a_transaction_appears_whole_although_its_partitions_arrive_apart(client, ledger):
    await client.create_topic(TOPIC, 5)
    async with client.table(TOPIC) as table:
        for first in range(10):
            await ledger.write(client, range(first, first + 4), 5)
        await ledger.reached_by(table)


@pytest.mark.usefixtures("small_buffer")
@pytest.mark.parametrize("in_file", [False, True], ids=["memory", "file"])
async def test_lookups_see_the_last_cut_while_a_table_that_lags_too_far_stages_records(
    client, ledger, tmp_path, monkeypatch, in_file
):
    monkeypatch.setattr(cuts, "HELD_BYTES_MAX", 4 * KIB)
    await client.create_topic(TOPIC, 5)
    async with client.table(TOPIC, store=tmp_path / "table" if in_file else None) as table:
        for _ in range(4):
            await ledger.write(client, range(50), 5, size=200)
            ledger.note(at_once(table.items()))
        await ledger.reached_by(table)
    assert ledger.early_steps


async def test_a_large_transaction_reaches_the_store_over_several_turns_of_the_event_loop(
    client, ledger, tmp_path, monkeypatch
):
    monkeypatch.setattr(follower, "STEP_RECORDS", 10)
    written, write = Counter(), FileStore._write

    def counted(store, records):
        written[turn] += len(records)
        write(store, records)

    await client.create_topic(TOPIC, 5)
    async with client.table(TOPIC, store=tmp_path / "table") as table:
        monkeypatch.setattr(FileStore, "_write", counted)
        writing, turn = asyncio.create_task(ledger.write(client, range(95), 5)), 0
        while written.total() < 95:
            assert len(at_once(table.items())) == 0
            turn += 1
            await asyncio.sleep(0)
        await writing
        await ledger.reached_by(table)
    assert max(written.values()) == 10


async def test_a_file_is_between_transactions_after_a_crash_or_a_close_in_the_middle_of_one(
    node, client, ledger, tmp_path, monkeypatch
):
    monkeypatch.setattr(cuts, "HELD_BYTES_MAX", 0)
    await client.create_topic(TOPIC, 2)
    await ledger.write(client, range(4), 2)
    async with client.table(TOPIC, store=tmp_path / "table") as table:
        await block_first_partition(node)
        await ledger.write(client, range(10), 2)
        await until(lambda: ledger.early_steps)
        assert (at_once(table.count()), at_once(table.get(b"1"))) == (4, ledger.states[1][b"1"])
        source = table._follower._source
        for suffix in "", "-wal":
            shutil.copy(tmp_path / f"table{suffix}", tmp_path / f"crashed{suffix}")
    for name in "table", "crashed":
        with closing(FileStore(tmp_path / name)) as store:
            assert [mark.offset for mark in store.open(source).values()] == [2, 2]
            assert {key: entry.value for key, entry in store.items()} == ledger.states[1]
    await end_transaction(as_log(node), "t", "abort")
    async with client.table(TOPIC, store=tmp_path / "table") as table:
        assert dict(await table.items()) == ledger.states[-1]


async def test_a_file_that_holds_a_part_of_a_transaction_is_completed_before_any_read(
    client, ledger, tmp_path
):
    """An interrupted load leaves such a file, and so did any interruption in 0.7.0."""
    await client.create_topic(TOPIC, 2)
    async with client.table(TOPIC, store=tmp_path / "table") as table:
        source = table._follower._source
    await ledger.write(client, range(10), 2)
    async with client.consumer(TOPIC, partitions=[1], end="latest") as consumer:
        records = [each async for each in consumer]
    with closing(FileStore(tmp_path / "table")) as store:
        store.open(source)
        store.apply(records)
    async with client.table(TOPIC, store=tmp_path / "table") as table:
        assert dict(await table.items()) == ledger.states[-1]


async def test_lookups_in_an_empty_table_do_not_wait_after_its_topic_has_gained_partitions(client):
    await client.create_topic(TOPIC, 1)
    async with client.table(TOPIC) as table:
        await client.add_partitions(TOPIC, 2, force=True)
        table._follower._look_at_s = 0.0
        await client.append(TOPIC, b"v", key=b"k", partition=1)
        await until(lambda: at_once(table.get(b"k")))


async def test_lookups_after_a_reload_need_no_request(node, client):
    await client.create_topic(TOPIC, 2)
    await client.append(TOPIC, b"secret", key=b"k", partition=1)
    await client.append(TOPIC, b"kept", key=b"other", partition=1)
    async with client.table(TOPIC) as table:
        follower = table._follower
        await block_first_partition(node)
        await client.redact(TOPIC, 1, 0)
        follower._look_at_s = follower._reload_at_s = 0.0
        await client.append(TOPIC, b"wakes the table", partition=1)
        await until(lambda: follower._is_whole and follower.get(b"k") is None)
        assert at_once(table.items()) == [(b"other", b"kept")]


def key_in(partition):
    """Return a key that belongs to this one of two partitions."""
    return next(each for each in (b"a", b"b", b"c", b"d") if partition_of_key(each, 2) == partition)


async def block_first_partition(node):
    """Open a Kafka transaction, whose record has no key and so changes no table."""
    record = SimpleNamespace(partition=0, key=None, value=b"open", headers=())
    await add_partitions(as_log(node), "t", TOPIC, [0])
    await send_as_kafka(as_log(node), TOPIC, [record], 1, "t")


@pytest.mark.parametrize("ending", ["commit", "abort"])
async def test_a_transaction_behind_an_open_kafka_transaction_is_held_back_in_all_partitions(
    node, client, ledger, ending
):
    await client.create_topic(TOPIC, 2)
    await ledger.write(client, range(4), 2)
    async with client.table(TOPIC) as table:
        await block_first_partition(node)
        with patch.object(cuts.Cuts, "add", autospec=True, side_effect=cuts.Cuts.add) as add:
            await ledger.write(client, range(4), 2)
            await until(lambda: any(each.args[1] for each in add.call_args_list))
        assert dict(await table.items()) == ledger.states[1]
        await end_transaction(as_log(node), "t", ending)
        await ledger.reached_by(table)


async def test_kafka_transactions_appear_when_they_commit_although_the_next_has_begun(node, client):
    log = as_log(node)

    async def begin(name):
        record = SimpleNamespace(partition=0, key=b"k", value=name.encode(), headers=())
        await add_partitions(log, name, TOPIC, [0])
        await send_as_kafka(log, TOPIC, [record], 1, name)

    await client.create_topic(TOPIC, 1)
    async with client.table(TOPIC) as table:
        await begin("0")
        for number in range(3):
            await begin(str(number + 1))
            await end_transaction(log, str(number), "commit")
            await until(lambda value=b"%d" % number: at_once(table.get(b"k")) == value)


async def test_an_open_kafka_transaction_holds_back_no_put_in_another_partition(node, client):
    await client.create_topic(TOPIC, 2)
    key = key_in(1)
    async with asyncio.timeout(TIMEOUT_S), client.table(TOPIC) as table:
        await block_first_partition(node)
        await table.put(key, b"1")
        assert await table.update(key, lambda value: value + b"2") == b"12"
        with pytest.raises(GuardFailed):
            await table.put(key, b"3", if_unchanged=None)


async def first_ends(node):
    """Return the ends that a new fetch stream reports."""
    call = node.log.FetchStream([FetchStreamRequest(number=1, ends_of=TOPIC)], timeout=TIMEOUT_S)
    try:
        return list((await call.read()).ends.offsets)
    finally:
        call.cancel()


async def write_both(node, client, how):
    """Write a record to each of two partitions."""
    if how == "records service":
        records = [records_pb2.Record(key=key_in(each), value=b"v") for each in (0, 1)]
        request = records_pb2.ProduceRecordsRequest(topic=TOPIC, records=records)
        await records_pb2_grpc.RecordsStub(node.channel).Produce(request, timeout=TIMEOUT_S)
    elif how == "transaction":
        async with client.transaction() as transaction:
            for partition in 0, 1:
                transaction.send(TOPIC, b"v", partition=partition)
    else:
        async with client.producer() as producer:
            for partition in 0, 1:
                await producer.submit(TOPIC, b"v", partition=partition)


@pytest.mark.parametrize("is_restored", [False, True], ids=["applied", "from a snapshot"])
@pytest.mark.parametrize(("how", "end"), [("producer", 1), ("transaction", 3), ("records service", 3)])
async def test_an_end_passes_the_last_stable_offset_only_for_an_atomic_write(
    node, client, how, end, is_restored
):
    await client.create_topic(TOPIC, 2)
    await write_both(node, client, "transaction")
    await block_first_partition(node)
    await write_both(node, client, how)
    await block_first_partition(node)
    if is_restored:
        forget_native_transactions(node.raft_group)
    assert await first_ends(node) == [end, 2]
    await end_transaction(as_log(node), "t", "commit")
    assert await first_ends(node) == [5, 2]


async def test_a_transaction_in_one_partition_does_not_move_its_end(node, client, ledger):
    await client.create_topic(TOPIC, 2)
    await block_first_partition(node)
    await ledger.write(client, [0, 2], 2)
    assert await first_ends(node) == [0, 0]


def test_a_cut_that_waits_for_an_open_transaction_is_replaced_by_a_lower_one():
    ends, positions = TopicEnds(TOPIC), [3, 7]
    own = cuts.Cuts(ends, positions.__getitem__)
    ends.arrived(service_pb2.TopicEnds(partitions=[0, 1], offsets=[5, 7]))
    assert own.next_step(is_whole=True) is None
    ends.arrived(service_pb2.TopicEnds(partitions=[0], offsets=[3]))
    assert own.next_step(is_whole=True) == ([], {0: 3, 1: 7})


async def test_a_transaction_that_includes_an_added_partition_appears_whole(client, ledger):
    await client.create_topic(TOPIC, 2)
    await ledger.write(client, [0, 1], 2)
    async with client.table(TOPIC) as table:
        await client.add_partitions(TOPIC, 3, force=True)
        await ledger.write(client, [0, 1, 2], 3)
        await ledger.reached_by(table)


@pytest.mark.usefixtures("small_buffer")
async def test_a_transaction_that_is_interrupted_by_a_failover_appears_whole(pair, ledger):
    leader, follower = pair
    async with (
        AsyncClient(leader.address) as writer,
        AsyncClient([follower.address, leader.address]) as reader,
    ):
        await writer.create_topic(TOPIC, 20)
        async with reader.table(TOPIC) as table:
            serving = leader if leader.raft_group.tails._by_partition else follower
            add = cuts.Cuts.add

            def stop_at_first_record(own, records):
                add(own, records)
                if records:
                    serving.node.services.reads.stop()

            with patch.object(cuts.Cuts, "add", stop_at_first_record):
                await ledger.write(writer, range(20), 20)
                await ledger.reached_by(table)
            other = follower if serving is leader else leader
            assert len(other.raft_group.tails._by_partition) == 20


def test_a_transaction_that_compaction_has_thinned_appears_only_with_the_records_that_replace_it(
    tmp_path, ledger
):
    async def run():
        settings = {"log.segment_bytes": "64KiB", "log.segment_entries": 2}
        async with quorumlog.open_async(tmp_path / "data", settings=settings) as log:
            await log.create_topic(TOPIC, 2, cleanup="compact", max_compaction_lag="1s")
            topic = raft_group_of(log).machine.topics.named(TOPIC)
            async with log.table(TOPIC) as table:
                with patch.object(Admission, "free_bytes", PropertyMock(return_value=0)):
                    await asyncio.sleep(2)  # of virtual time: the table's next poll withdraws its credit
                    await ledger.write(log, range(4), 2)
                    await asyncio.sleep(0.1)  # the table has chosen this transaction's end as its next cut
                    for _ in range(5):
                        await ledger.write(log, [0, 1], 2, size=20 * KIB)
                    await until(lambda: topic.thinned_at, pause_s=0.5)
                    assert await table.items() == []
                await ledger.reached_by(table)

    world = World()
    try:
        world.run(run())
    finally:
        world.close()
