"""A loaded table never shows a part of a native transaction."""

import asyncio
from types import SimpleNamespace
from unittest.mock import PropertyMock, patch

import pytest

import quorumlog
from quorumlog.client import AsyncClient
from quorumlog.client.consumer.fetching.admission import Admission
from quorumlog.client.table import cuts
from quorumlog.client.table.follower import TableFollower
from tests.explore.model.kafka import add_partitions, end_transaction, raft_group_of, send_as_kafka
from tests.explore.model.world import World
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
            self.note(await table.items())
            assert None not in self.shown
            return self.shown[-1] == len(self.states) - 1

        await until(is_current, pause_s=0.002)
        assert self.shown == sorted(self.shown)


@pytest.fixture
def ledger(monkeypatch):
    """It also looks after each change of a store, because another thread may read at any moment."""
    ledger, apply = Ledger(), TableFollower._apply

    def watched(follower, records, *, is_whole):
        apply(follower, records, is_whole=is_whole)
        ledger.early_steps += follower._loaded and not is_whole
        if follower._loaded and is_whole:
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
async def test_reads_wait_while_a_table_that_lags_too_far_applies_records_early(
    client, ledger, tmp_path, monkeypatch, in_file
):
    monkeypatch.setattr(cuts, "HELD_BYTES_MAX", 4 * KIB)
    await client.create_topic(TOPIC, 5)
    async with client.table(TOPIC, store=tmp_path / "table" if in_file else None) as table:
        for _ in range(4):
            await ledger.write(client, range(50), 5, size=200)
            ledger.note(await table.items())
        await ledger.reached_by(table)
    assert ledger.early_steps


async def test_a_file_that_was_closed_in_the_middle_of_a_transaction_is_completed_before_any_read(
    node, client, ledger, tmp_path, monkeypatch
):
    monkeypatch.setattr(cuts, "HELD_BYTES_MAX", 0)
    await client.create_topic(TOPIC, 2)
    async with client.table(TOPIC, store=tmp_path / "table"):
        await block_first_partition(node)
        await ledger.write(client, range(10), 2)
        await until(lambda: ledger.early_steps)
    await end_transaction(as_log(node), "t", "abort")
    async with client.table(TOPIC, store=tmp_path / "table") as table:
        assert dict(await table.items()) == ledger.states[-1]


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
