"""One fetch stream serves all of a consumer's partitions, and its cost follows their records.

test_fetch_model.py checks which records it returns, and test_table_transactions.py what tables make of them.
"""

import asyncio
from collections import Counter
from types import SimpleNamespace
from unittest.mock import patch

import grpc
import pytest

from quorumlog.client import AsyncClient, TopicPartition
from quorumlog.client.base.errors import DataDamaged, UnknownTopic
from quorumlog.node.base.session_tokens import token_at
from quorumlog.node.machine.topics import MAX_PARTITIONS
from quorumlog.node.raft_group.proposals import proposal_of
from quorumlog.node.reading.reader import Reader
from quorumlog.node.reading.remote_cache import StillDownloading
from quorumlog.node.service.fetch_stream.stream import FetchStream
from quorumlog.node.service.topic_read import TopicRead
from quorumlog.proto import records_pb2_grpc
from quorumlog.proto.batch import ENCODING_KAFKA, ENCODING_MERGED
from quorumlog.proto.entry_pb2 import Operation
from quorumlog.proto.protocol import FETCHED_BATCH_BYTES, FETCHED_PARTITION_BYTES
from quorumlog.proto.records_pb2 import ConsumeRecordsRequest
from quorumlog.proto.service_pb2 import FetchStreamRequest
from tests.explore.model.kafka import add_partitions, end_transaction, send_as_kafka
from tests.support.local_node import TIMEOUT_S, batch_of, error_info
from tests.support.node.access import authority, tls_settings
from tests.support.node.fetch_stream import as_log, failures_in, fetches_in, records_in
from tests.support.waiting import until

__all__ = ["authority"]

KIB, MIB = 1024, 1024 * 1024
WAIT_MS = int(TIMEOUT_S * 1000)


class Raw:
    """A Log/FetchStream call, with ample credit unless a request sets it."""

    def __init__(self, node, stub=None):
        self.call = (stub or node.log).FetchStream(timeout=TIMEOUT_S)
        self.number = 0

    async def send(self, *added, credit_bytes=1 << 40, **fields):
        self.number += 1
        request = FetchStreamRequest(number=self.number, add=added, credit_bytes=credit_bytes, **fields)
        request.encodings.extend([ENCODING_KAFKA, ENCODING_MERGED])
        await self.call.write(request)
        return self

    async def values(self):
        """Return the next response's values by topic and partition."""
        return values_in(await self.call.read())


def values_in(response):
    return {
        key: [record.value for batch in fetched.batches for record in records_in(batch)]
        for key, fetched in fetches_in(response).items()
    }


def from_start(topic, partitions):
    return {"topic": topic, "partitions": list(partitions), "offsets": [0] * len(partitions)}


async def append(node, batches):
    """Append batches of any topics in one entry."""
    topics = node.raft_group.machine.topics
    places = [
        {"topic_id": topics.named(each.topic).topic_id, "partition": each.partition} for each in batches
    ]
    operations = [
        Operation(append={"batch": x.header, **place}) for x, place in zip(batches, places, strict=True)
    ]
    proposal = proposal_of(node.raft_group, operations, [each.body for each in batches])
    await node.raft_group.consensus.propose(proposal, TIMEOUT_S)
    await asyncio.sleep(0)  # the test's engine applies it without yielding


async def spread(node, topic, partitions, value=b"value", rounds=1):
    """Append one entry for each round, with a batch for each of these partitions."""
    for _ in range(rounds):
        await append(node, [batch_of(topic, [value], partition=each) for each in partitions])


async def take(consumer, count):
    records = []
    async with asyncio.timeout(TIMEOUT_S):
        while len(records) < count:
            records += await consumer.getmany(max_records=min(500, count - len(records)))
    return records


async def records_before(consumer, value):
    """Read up to the record with this value, and return how many came before it."""
    count = 0
    async with asyncio.timeout(TIMEOUT_S):
        while value not in (values := [each.value for each in await consumer.getmany(max_records=100)]):
            count += len(values)
            await asyncio.sleep(0)  # as an application that awaits its work does
    return count + values.index(value)


def buffered(consumer):
    return consumer._core.buffered_bytes


@pytest.fixture
async def client(node):
    async with AsyncClient(node.address) as client:
        yield client


@pytest.fixture
def streams(monkeypatch):
    """The node's side of every fetch stream that was opened."""
    opened, serve = [], FetchStream.serve
    monkeypatch.setattr(FetchStream, "serve", lambda self, first: opened.append(self) or serve(self, first))
    return opened


@pytest.fixture
def reads(node, monkeypatch):
    """Counts the reads of batches from the node's files, and their bytes."""
    counted, loader = SimpleNamespace(count=0, size=0), node.raft_group.encoder.loader

    def counting(read):
        def wrapper(place, position, size):
            data = read(place, position, size)
            counted.count += 1
            counted.size += size
            return data

        return wrapper

    for name in ("read", "read_cached"):
        monkeypatch.setattr(loader, name, counting(getattr(loader, name)))
    return counted


async def idle(streams):
    await until(lambda: streams and streams[-1]._is_idle, pause_s=0.001)


async def out_of_credit(streams):
    await until(lambda: streams and streams[-1]._is_idle and streams[-1]._backlog, pause_s=0.001)


# One stream.


async def test_partitions_are_added_removed_paused_and_moved_on_one_stream(node, client, streams):
    for topic in ("a", "b"):
        await node.create(topic, 3)
        await spread(node, topic, range(3))

    async def next_places(count):
        return sorted((each.topic, each.partition, each.offset) for each in await take(consumer, count))

    async with client.consumer("a") as consumer:
        assert await next_places(3) == [("a", 0, 0), ("a", 1, 0), ("a", 2, 0)]
        await consumer.assign([("a", 0), ("a", 1), ("b", 2)])
        assert await next_places(1) == [("b", 2, 0)]
        await consumer.pause(("a", 0), ("a", 1), ("b", 2))
        await until(lambda: not streams[0]._partitions.positions)
        await consumer.resume(("a", 1))
        await spread(node, "a", range(3))
        assert await next_places(1) == [("a", 1, 1)]
        await consumer.resume(("a", 0))
        assert await next_places(1) == [("a", 0, 1)]
        await consumer.seek("a", 1, 0)
        assert await next_places(2) == [("a", 1, 0), ("a", 1, 1)]
    assert len(streams) == 1


async def test_adding_a_partition_again_replaces_its_position(node, streams):
    await node.create("a")
    await append(node, [batch_of("a")])
    stream = await Raw(node).send(from_start("a", [0]))
    await stream.values()
    await stream.send(from_start("a", [0]))
    assert await stream.values() == {("a", 0): [b"value"]}
    assert streams[0]._reads.stream_partitions == 1


async def test_a_member_keeps_its_stream_through_rebalances(node, client, streams):
    await node.create("a", 4)
    received = Counter()

    async def member(name):
        async with client.consumer("a", group="g") as consumer:
            async for _ in consumer:
                received[name] += 1

    def assigned():
        return [len(each._partitions.positions) for each in streams]

    first = asyncio.create_task(member("first"))
    await until(lambda: assigned() == [4])
    second = asyncio.create_task(member("second"))
    await until(lambda: assigned() == [2, 2])
    await spread(node, "a", range(4))
    await until(lambda: received == {"first": 2, "second": 2})
    second.cancel()
    await until(lambda: assigned()[0] == 4)
    first.cancel()
    await asyncio.wait([first, second])
    assert len(streams) == 2


@pytest.mark.slow
@pytest.mark.parametrize("options", [{}, {"end": "latest"}, {"group": "g"}], ids=["follow", "end", "group"])
async def test_starting_takes_as_many_calls_for_many_partitions_and_topics_as_for_few(node, options):
    async def calls_to_read(prefix, topics, partitions):
        names = [f"{prefix}{number}" for number in range(topics)]
        for name in names:
            await node.create(name, partitions)
            await spread(node, name, [partitions - 1])
        async with AsyncClient(node.address) as client:
            await client.describe_topic(names[0])
            link = client._connection._link
            with patch.object(link, "call", wraps=link.call) as call:
                own = options | ({"group": prefix} if "group" in options else {})
                async with client.consumer(*names, **own) as consumer:
                    await take(consumer, topics)
                    calls = Counter(type(each.args[1]).__name__ for each in call.call_args_list)
                    await consumer.close()
        return calls

    assert await calls_to_read("wide", 1, 1000) == await calls_to_read("narrow", 1, 1)
    if "group" not in options:  # a member also describes each of its topics
        assert await calls_to_read("many", 20, 2) == await calls_to_read("few", 2, 2)


@pytest.mark.parametrize("partitions", [3, 199])
async def test_an_entry_is_one_message_for_which_only_its_partitions_are_touched(node, streams, partitions):
    await node.create("a", 1000)
    await node.create("b")
    stream = await Raw(node).send(from_start("a", range(1000)), from_start("b", [0]))
    await idle(streams)
    keys = [("b", 0), *(("a", 3 * each) for each in range(partitions))]
    with patch.object(Reader, "is_plain", autospec=True, side_effect=Reader.is_plain) as is_plain:
        await append(node, [batch_of(topic, partition=number) for topic, number in keys])
        found = await stream.values()
    assert found == {key: [b"value"] for key in keys}
    assert {(each.args[1].topic.name, each.args[1].number) for each in is_plain.call_args_list} == set(keys)


# What a replay reads.


@pytest.mark.slow
async def test_a_replay_reads_each_window_of_the_log_once(node, client, reads):
    await node.create("a", 100)
    await spread(node, "a", range(100), bytes(1000), rounds=40)
    async with client.consumer("a", end="latest") as consumer:
        assert len(await take(consumer, 4000)) == 4000
    assert 4000 * 1000 <= reads.size < 1.5 * 4000 * 1000
    assert reads.count < 40


@pytest.mark.slow
async def test_a_reader_of_3_partitions_in_1000_reads_only_their_batches(node, client, reads):
    await node.create("a", 1000)
    await spread(node, "a", range(1000), bytes(200), rounds=12)
    async with client.consumer("a", partitions=[5, 400, 900], end="latest") as consumer:
        await take(consumer, 36)
    assert reads.size < 2 * 36 * 200


async def test_a_sparse_topic_in_sealed_segments_of_a_busy_log_costs_only_its_batches(start_node):
    node = await start_node(log__segment_bytes="1MiB")
    await node.create("sparse", 4)
    await node.create("busy")
    for number in range(40):
        await spread(node, "sparse", [number % 4], bytes(200))
        await spread(node, "busy", [0], bytes(100 * KIB))
    loader, sizes = node.raft_group.encoder.loader, []
    read = loader.read
    loader.read_cached = loader.read = lambda place, at, size: sizes.append(size) or read(place, at, size)
    async with AsyncClient(node.address) as client, client.consumer("sparse", end="latest") as consumer:
        await take(consumer, 40)
    assert 40 * 200 <= sum(sizes) < 2 * 40 * 200


# One partition delays no other.


async def test_a_corrupt_batch_fails_only_its_partition(node, client):
    await node.create("a", 3)
    await spread(node, "a", [0, 2])
    await spread(node, "a", [1], b"soon corrupt")
    await spread(node, "a", [0, 2])
    for path in node.config.data.rglob("*.log"):
        with path.open("r+b") as file:
            if (at := file.read(MIB).find(b"soon corrupt")) >= 0:
                file.seek(at)
                file.write(b"X")
    stream, found, failed = await Raw(node).send(from_start("a", range(3))), Counter(), {}
    while found.total() < 4 or not failed:
        response = await stream.call.read()
        found.update({key: len(values) for key, values in values_in(response).items()})
        failed |= failures_in(response)
    with pytest.raises(grpc.aio.AioRpcError) as by_fetch:
        await node.fetch("a", 0, partition=1)
    assert found == {("a", 0): 2, ("a", 2): 2}
    assert {key: each.reason for key, each in failed.items()} == {("a", 1): error_info(by_fetch.value).reason}
    async with AsyncClient(node.address, request_timeout_ms=1_000) as other, other.consumer("a") as consumer:
        assert {each.partition for each in await take(consumer, 4)} == {0, 2}
        with pytest.raises(DataDamaged):
            await consumer.getmany(WAIT_MS)


async def test_a_withdrawn_grant_fails_only_its_topic(start_node, authority, streams):
    tls = authority.client("ops")
    node = await start_node(tls=tls, **tls_settings(authority, "n1"))
    async with AsyncClient(node.address, tls=tls) as ops:
        await ops.grant("ops", ["admin", "produce", "consume"])
        await ops.grant("shop", ["consume"], topics=["kept"])
        grant = await ops.grant("shop", ["consume"], topics=["secret"])
        for topic in ("kept", "secret"):
            await node.create(topic, 2)
        stream = Raw(node, type(node.log)(node.channel_as(authority.client("shop"))))
        await stream.send(from_start("kept", range(2)), from_start("secret", range(2)))
        await idle(streams)
        await ops.revoke(grant)
    await append(node, [batch_of("secret"), batch_of("kept")])
    found, failed = {}, {}
    while not found or not failed:
        response = await stream.call.read()
        found |= values_in(response)
        failed |= {key: each.reason for key, each in failures_in(response).items()}
    assert found == {("kept", 0): [b"value"]}
    assert failed == dict.fromkeys([("secret", 0), ("secret", 1)], "PERMISSION_DENIED")


async def test_a_deleted_topic_is_reported_once_and_the_other_topics_continue(node, client, streams):
    await node.create("kept")
    await node.create("deleted", 5)
    async with client.consumer("kept", "deleted") as consumer:
        await idle(streams)
        await client.delete_topic("deleted")
        with pytest.raises(UnknownTopic):
            await consumer.getmany(WAIT_MS)
        await consumer.assign([("kept", 0)])
        await spread(node, "kept", [0])
        assert [each.topic for each in await take(consumer, 1)] == ["kept"]
    assert len(streams) == 1


async def test_the_backlog_of_a_deleted_topic_is_not_sent(node, client, streams):
    await node.create("a", 2)
    await spread(node, "a", range(2))
    stream = await Raw(node).send(from_start("a", range(2)), credit_bytes=0)
    await out_of_credit(streams)
    await client.delete_topic("a")
    await stream.send()
    response = await stream.call.read()
    assert not values_in(response)
    assert {each.reason for each in failures_in(response).values()} == {"UNKNOWN_TOPIC"}


async def test_an_open_kafka_transaction_holds_back_only_its_partition(node, client):
    await node.create("a", 2)
    log = as_log(node)
    await add_partitions(log, "t", "a", [0])
    await send_as_kafka(log, "a", [SimpleNamespace(partition=0, key=None, value=b"open", headers=())], 1, "t")
    await spread(node, "a", [0, 1])
    async with client.consumer("a") as consumer:
        assert [each.partition for each in await take(consumer, 1)] == [1]
        await spread(node, "a", [1])
        assert [each.partition for each in await take(consumer, 1)] == [1]
        await end_transaction(log, "t", "commit")
        assert [each.value for each in await take(consumer, 2)] == [b"open", b"value"]


async def test_a_stalled_download_holds_back_only_its_partition(node, client, monkeypatch):
    await node.create("a", 3)
    await spread(node, "a", range(3))
    reader, download = node.raft_group.reader, asyncio.get_running_loop().create_future()
    is_plain, select = reader.is_plain, reader._select

    def select_remote(place, *arguments, **options):
        if place.number == 0 and not download.done():
            raise StillDownloading("s3://stalled", [download])
        return select(place, *arguments, **options)

    monkeypatch.setattr(reader, "is_plain", lambda place, offset: place.number and is_plain(place, offset))
    monkeypatch.setattr(reader, "_select", select_remote)
    async with client.consumer("a") as consumer:
        assert {each.partition for each in await take(consumer, 2)} == {1, 2}
        await spread(node, "a", range(3))
        assert {each.partition for each in await take(consumer, 2)} == {1, 2}
        download.set_result(None)
        assert [(each.partition, each.offset) for each in await take(consumer, 2)] == [(0, 0), (0, 1)]


# Memory and quotas.


@pytest.mark.parametrize(
    ("limit", "value_bytes", "partitions"),
    [(1, 10, 5), (KIB, 50 * KIB, 5), (64 * KIB, 100, 100), (256 * KIB, 20 * KIB, 20)],
    ids=["one byte", "batches above the limit", "small batches", "large batches"],
)
async def test_a_consumer_buffers_at_most_its_limit_and_one_batch(
    node, client, streams, limit, value_bytes, partitions
):
    await node.create("a", partitions)
    await spread(node, "a", range(partitions), bytes(value_bytes), rounds=8)
    offsets, sizes = {each: [] for each in range(partitions)}, []
    async with client.consumer("a", max_buffered_bytes=limit) as consumer:
        await out_of_credit(streams)
        put = type(buffer := consumer._core._buffer).put
        with patch.object(
            type(buffer), "put", lambda *given, **more: (put(*given, **more), sizes.append(buffer.size))
        ):
            for record in await take(consumer, 8 * partitions):
                offsets[record.partition].append(record.offset)
    assert all(each == list(range(8)) for each in offsets.values())
    assert max(sizes) <= limit + value_bytes + 100 + FETCHED_BATCH_BYTES + FETCHED_PARTITION_BYTES


async def test_a_node_sends_nothing_beyond_the_credit_and_holds_no_buffer_space_meanwhile(node, streams):
    await node.create("a", 10)
    await spread(node, "a", range(10), bytes(10 * KIB), rounds=10)
    stream = await Raw(node).send(from_start("a", range(10)), credit_bytes=100 * KIB)
    await out_of_credit(streams)
    assert 100 * KIB <= streams[0]._credit.charged_bytes < 112 * KIB
    await until(lambda: not node.grpc.budget.held_bytes)
    await stream.send()
    count = 0
    while count < 100:
        count += sum(map(len, (await stream.values()).values()))


async def test_credit_is_read_while_an_added_partition_waits_for_its_session_token(node, streams):
    await node.create("a", 2)
    await spread(node, "a", [0])
    stream = await Raw(node).send(from_start("a", [0]), credit_bytes=0)
    await out_of_credit(streams)
    machine = node.raft_group.machine
    await stream.send(
        from_start("a", [1]), credit_bytes=0, after=[token_at(machine, machine.applied_index + 1)]
    )
    await stream.send()
    assert await stream.values() == {("a", 0): [b"value"]}
    await spread(node, "a", [1])
    assert await stream.values() == {("a", 1): [b"value"]}


@pytest.mark.sample(2)
@pytest.mark.parametrize("is_live", [False, True], ids=["replay", "live"])
async def test_a_quota_slows_a_stream_down_without_ending_it(node, client, streams, is_live):
    await node.create("a", 4)
    await client.set_quota("*", consume_bytes_per_s=400 * KIB)
    stream = Raw(node)
    if is_live:
        await stream.send(from_start("a", range(4)))
        await idle(streams)
    await spread(node, "a", range(4), bytes(10 * KIB), rounds=20)
    if not is_live:
        await stream.send(from_start("a", range(4)))
    count = throttled_ms = 0
    while count < 80:
        response = await stream.call.read()
        count += sum(map(len, values_in(response).values()))
        throttled_ms += response.throttled_ms
    assert throttled_ms > 0


# Fairness.


@pytest.mark.slow
@pytest.mark.parametrize("busy", [1, 8])
async def test_a_quiet_partition_does_not_wait_behind_a_backlog_that_fills_the_buffer(
    node, client, streams, busy
):
    await node.create("a", busy + 1)
    for number in range(80):
        await node.produce(batch_of("a", [bytes(100)] * 250, partition=number % busy))
    async with client.consumer("a", max_buffered_bytes=MIB) as consumer:
        await take(consumer, 1)
        await out_of_credit(streams)
        await spread(node, "a", [busy], b"urgent")
        await until(lambda: any(each.partition == busy for each in consumer._core._buffer.cursors))
        assert await records_before(consumer, b"urgent") <= 4 * 250


async def test_a_quiet_partition_does_not_wait_for_the_first_turns_of_new_backlogs(node, streams):
    await node.create("a", 11)
    for number in range(10):
        await spread(node, "a", [number], bytes(100 * KIB), rounds=2)
    stream = await Raw(node).send(from_start("a", range(11)), credit_bytes=0)
    await out_of_credit(streams)
    await spread(node, "a", [10], b"urgent")
    await stream.send()
    assert ("a", 10) in (await stream.values()) | (await stream.values())


async def test_a_stream_ends_once_its_requests_have_ended_and_no_partition_is_left(node):
    await node.create("a", 2)
    await spread(node, "a", range(2))
    stream = await Raw(node).send(from_start("a", [0]) | {"ends": [1]})
    await stream.send(from_start("a", [1]) | {"ends": [1]})
    await stream.call.done_writing()
    found = {}
    while (response := await stream.call.read()) is not grpc.aio.EOF:
        found |= values_in(response)
    assert found == {("a", 0): [b"value"], ("a", 1): [b"value"]}
    assert await stream.call.code() is grpc.StatusCode.OK


async def test_a_busy_live_partition_leaves_the_reserve_to_a_quiet_one(node, streams):
    await node.create("a", 2)
    stream = await Raw(node).send(from_start("a", range(2)), credit_bytes=MIB, reserve_bytes=256 * KIB)
    await idle(streams)
    for _ in range(100):
        await spread(node, "a", [0], bytes(16 * KIB))
        await idle(streams)
    await spread(node, "a", [1], b"urgent")
    while ("a", 1) not in (found := await stream.values()):
        pass
    assert found["a", 1] == [b"urgent"]


async def test_a_partition_that_was_busy_is_quiet_again_once_it_has_caught_up(node, streams):
    await node.create("a", 2)
    stream = await Raw(node).send(from_start("a", range(2)), credit_bytes=200 * KIB, reserve_bytes=256 * KIB)
    await spread(node, "a", [1], bytes(70 * KIB))  # this uses up its share of the reserve
    await stream.values()
    await stream.send(credit_bytes=MIB)
    await until(lambda: streams[0]._credit.is_ample)
    await spread(node, "a", [0], bytes(100 * KIB), rounds=12)
    await out_of_credit(streams)
    await spread(node, "a", [1], b"urgent")
    while ("a", 1) not in (found := await stream.values()):
        pass
    assert found["a", 1] == [b"urgent"]


@pytest.fixture
async def suspended(request, node, client):
    """A member that has set a batch of 10,000 records aside, to deliver another partition's first record."""
    await node.create("a", 2)
    await node.produce(batch_of("a", [b"%d" % each for each in range(10_000)]))
    async with client.consumer("a", group="g", commit="manual") as consumer:
        await take(consumer, 1)
        await spread(node, "a", [1], b"urgent", rounds=2)
        await until(lambda: consumer._core.cursors["a", 1].fetched == 2)
        position = 1
        while (await take(consumer, 1))[0].partition == 0:
            position += 1
        assert consumer._core._suspended is not None
        yield SimpleNamespace(consumer=consumer, position=position)


async def offsets_in_first_partition(consumer, count):
    """Also read the second record of the other partition."""
    return [each.offset for each in await take(consumer, count + 1) if each.partition == 0]


async def test_a_huge_batch_gives_way_to_another_partition_and_then_continues(suspended):
    consumer, position = suspended.consumer, suspended.position
    assert position <= 2500
    assert await offsets_in_first_partition(consumer, 10_000 - position) == list(range(position, 10_000))


async def test_a_suspended_batch_is_committed_up_to_its_last_delivered_record(suspended):
    consumer, position = suspended.consumer, suspended.position
    assert await consumer.position("a", 0) == position
    assert consumer._core.lags["a", 0] == 10_000 - position
    await consumer.commit()
    assert await consumer.committed() == {TopicPartition("a", 0): position, TopicPartition("a", 1): 1}


async def test_a_suspended_batch_continues_at_its_position_after_a_pause(suspended):
    consumer, position = suspended.consumer, suspended.position
    await consumer.pause(("a", 0))
    await consumer.resume(("a", 0))
    assert await offsets_in_first_partition(consumer, 10_000 - position) == list(range(position, 10_000))
    assert buffered(consumer) == 0


async def test_a_seek_discards_a_suspended_batch(suspended):
    await suspended.consumer.seek("a", 0, 9_990)
    assert await offsets_in_first_partition(suspended.consumer, 10) == list(range(9_990, 10_000))
    assert (suspended.consumer._core._suspended, buffered(suspended.consumer)) == (None, 0)


async def test_the_rest_of_a_suspended_batch_can_be_read_as_a_batch(suspended):
    batches = [await suspended.consumer.getbatch(WAIT_MS) for _ in range(2)]
    assert {each.partition: list(each.offsets) for each in batches} == {
        0: list(range(suspended.position, 10_000)),
        1: [1],
    }


async def test_two_backlogs_that_are_far_apart_in_the_log_both_progress(start_node):
    node = await start_node(log__segment_bytes="64KiB")  # a window ends with its segment
    await node.create("a", 4)
    await spread(node, "a", [0, 1], bytes(35 * KIB), rounds=24)
    await spread(node, "a", [2, 3], bytes(35 * KIB), rounds=6)
    stream, counts = await Raw(node).send(from_start("a", range(4)), max_bytes=40 * KIB), Counter()
    while counts[0] < 20:
        counts.update({number: len(values) for (_, number), values in (await stream.values()).items()})
    assert min(counts[2], counts[3]) >= 3


@pytest.mark.parametrize("change", ["redact", "trim"])
async def test_a_window_whose_record_is_deleted_during_a_wait_is_selected_again(node, change):
    await node.create("a", 3)
    await spread(node, "a", range(3), b"first")
    await spread(node, "a", range(3), b"second")
    budget = node.grpc.budget
    everything = budget.hold(budget.limit_bytes)
    with patch.object(budget, "reserve", wraps=budget.reserve) as reserve:
        stream = await Raw(node).send(from_start("a", range(3)))
        await until(lambda: reserve.called)
    async with AsyncClient(node.address) as client:
        await (client.redact("a", 1, 0) if change == "redact" else client.trim_topic("a", 1, partition=1))
    everything.release()
    found = {}
    while len(found) < 3:
        response = await stream.call.read()
        found |= values_in(response) | {key: each.reason for key, each in failures_in(response).items()}
    assert found.pop(("a", 1)) == ([b"second"] if change == "redact" else "OFFSET_OUT_OF_RANGE")
    assert list(found.values()) == [[b"first", b"second"]] * 2


# The other readers of many partitions.


@pytest.mark.parametrize("max_records", [0, 10], ids=["in log order", "in turns"])
async def test_a_whole_topic_stream_looks_only_at_the_partition_that_has_changed(node, max_records):
    await node.create("a", 1000)
    request = ConsumeRecordsRequest(topic="a", all_partitions=True, max_records=max_records)
    stream = records_pb2_grpc.RecordsStub(node.channel).ConsumeStream(request, timeout=TIMEOUT_S)
    await stream.read()
    await until(lambda: node.raft_group.tails._signals)
    with patch.object(TopicRead, "end_of", autospec=True, side_effect=TopicRead.end_of) as end_of:
        await spread(node, "a", [700])
        assert [each.partition for each in (await stream.read()).records] == [700]
    assert {each.args[1] for each in end_of.call_args_list} == {700}


# Bad requests.

BAD_ADDS = {
    "too few offsets": [{"topic": "a", "partitions": [0, 1], "offsets": [0]}],
    "too few ends": [from_start("a", [0, 1]) | {"ends": [5]}],
    "a partition twice": [from_start("a", [0]), from_start("a", [1, 0])],
    "too many partitions": [from_start("a", range(MAX_PARTITIONS + 1))],
}


@pytest.mark.parametrize("is_first", [True, False], ids=["first", "later"])
@pytest.mark.parametrize("added", BAD_ADDS.values(), ids=BAD_ADDS)
async def test_a_malformed_request_ends_the_stream(node, added, is_first):
    await node.create("a", 2)
    stream = Raw(node) if is_first else await Raw(node).send(from_start("a", [0]))
    await stream.send(*added)
    with pytest.raises(grpc.aio.AioRpcError) as raised:
        await stream.call.read()
    assert raised.value.code() is grpc.StatusCode.INVALID_ARGUMENT
    assert error_info(raised.value).reason == "BAD_REQUEST"
    assert not node.raft_group.tails._by_partition


async def test_the_ends_of_an_unknown_topic_are_refused(node):
    stream = await Raw(node).send(ends_of="missing")
    with pytest.raises(grpc.aio.AioRpcError) as raised:
        await stream.call.read()
    assert error_info(raised.value).reason == "UNKNOWN_TOPIC"


async def test_each_partition_that_cannot_be_added_fails_with_the_reason_of_a_fetch(node):
    await node.create("a", 2)
    replaced = await node.create("b")
    await spread(node, "a", [0])
    stream = await Raw(node).send(
        {"topic": "a", "partitions": [0, 1, 2], "offsets": [0, 5, 0]},
        from_start("b", [0]) | {"topic_id": replaced.topic_id - 1},
        from_start("missing", [0]),
        from_start("no name", [0]),
        remove=[{"topic": "never added", "partitions": [7]}],
    )
    response = await stream.call.read()
    assert values_in(response) == {("a", 0): [b"value"]}
    assert {key: each.reason for key, each in failures_in(response).items()} == {
        ("a", 1): "OFFSET_OUT_OF_RANGE",
        ("a", 2): "UNKNOWN_PARTITION",
        ("b", 0): "TOPIC_REPLACED",
        ("missing", 0): "UNKNOWN_TOPIC",
        ("no name", 0): "BAD_NAME",
    }


# The end of a stream.


@pytest.mark.parametrize("ending", ["closed", "exhausted", "table"])
async def test_a_stream_that_ends_leaves_no_subscription(node, client, ending):
    await node.create("a", 20)
    await spread(node, "a", range(20))
    tails = node.raft_group.tails
    if ending == "exhausted":
        assert len([each async for each in client.consumer("a", end="latest")]) == 20
    else:
        async with client.table("a") if ending == "table" else client.consumer("a"):
            await until(lambda: len(tails._by_partition) == 20)
    await until(lambda: not (tails._by_partition or tails._notified))
    assert not any(tails._by_topic.values())


async def test_reads_of_whole_topics_that_are_never_written_again_leave_nothing_behind(node):
    tails = node.raft_group.tails
    for topic_id in range(1000):
        tails.subscribe().add_topic(topic_id)
    assert len(tails._by_topic) < 100


async def test_a_consumer_continues_on_another_node_without_loss_or_duplicates(pair, streams):
    leader, follower = pair
    await leader.create("a", 10)
    await spread(leader, "a", range(10), bytes(KIB), rounds=30)
    options = {"from_node": "follower", "max_buffered_bytes": 64 * KIB}
    async with (
        AsyncClient([leader.address, follower.address]) as client,
        client.consumer("a", **options) as consumer,
    ):
        records = await take(consumer, 50)
        assert streams[-1]._raft_group is follower.raft_group
        await follower.stop()
        records += await take(consumer, 250)
    for number in range(10):
        assert [each.offset for each in records if each.partition == number] == list(range(30))
