"""A producer's records for many partitions and topics, on a real node."""

import asyncio
import random
from collections import defaultdict

import pytest

import quorumlog
from quorumlog.client import (
    AsyncClient,
    Client,
    DeliveryFailed,
    DeliveryTimeout,
    GuardFailed,
    ProducerRecord,
    RecordTooLarge,
)
from quorumlog.node.machine.appends import Appends
from quorumlog.node.machine.producer import producers
from quorumlog.proto.partitioning import partition_of_key
from tests.support.keys import files_with, write_keys

PARTITIONS = {"a": 40, "b": 3, "c": 1}


@pytest.fixture
async def own(node):
    async with AsyncClient(node.address) as client:
        for topic, count in PARTITIONS.items():
            await client.create_topic(topic, count)
        yield client


@pytest.fixture
def commands(node, monkeypatch):
    """The record counts of the batches in each command that was applied in bulk."""
    appends, seen = node.raft_group.machine.parts[Appends], []
    apply = appends.apply_planned

    def spy(planned, context):
        seen.append([row.count for row in planned.rows.values()])
        return apply(planned, context)

    monkeypatch.setattr(appends, "apply_planned", spy)
    return seen


def records(count):
    """Return topics and records of all kinds. A record's timestamp is its number."""
    draw = random.Random(count)
    return [
        (
            draw.choice("aaabc"),
            ProducerRecord(
                draw.choice([None, b"", b"v" * 200, b"%d" % number]),
                draw.choice([None, b"", *[b"%d" % draw.randrange(200)] * 8]),
                draw.choice([None, None, {"n": b"%d" % number}]),
                draw.choice([*[None] * 9, 0]),
                number,
            ),
        )
        for number in range(count)
    ]


async def warm(producer):
    for topic in PARTITIONS:
        await producer.send(topic, b"before", timestamp_ms=10**6)


async def check(client, sent, results):
    async with client.consumer(*PARTITIONS, end="latest") as consumer:
        stored = {each[:3]: each async for each in consumer if each.value != b"before"}
    assert len(stored) == len(sent)
    offsets = defaultdict(list)
    for (topic, record), result in zip(sent, results, strict=True):
        found = stored[topic, result.partition, result.offset]
        assert (found.value, found.key, dict(found.headers)) == (
            record.value,
            record.key,
            record.headers or {},
        )
        assert (result.topic, found.timestamp_ms) == (topic, record.timestamp_ms)
        if record.partition is not None:
            assert result.partition == record.partition
        elif record.key is not None:
            assert result.partition == partition_of_key(record.key, PARTITIONS[topic])
        offsets[topic, result.partition].append(result.offset)
    assert all(each == sorted(each) for each in offsets.values())
    assert {type(each.partition) for each in results} == {int}


@pytest.mark.parametrize(
    "options",
    [
        {},
        {"compression_type": "zstd"},
        {"enable_idempotence": False},
        {"linger_ms": 5},
        {"max_batch_size": 500},
    ],
    ids=str,
)
async def test_concurrent_records_are_one_command_and_each_gets_its_own_result(own, commands, options):
    sent, told = records(100), []
    async with own.producer(on_delivery=lambda _, result: told.append(result), **options) as producer:
        await warm(producer)
        for (
            topic
        ) in "bc":  # two small batches in one request: from now on, records without a key are mixed too
            await producer.submit(topic, b"before")
        await producer.flush()
        commands.clear()
        results = await asyncio.gather(*(producer.send(topic, *record) for topic, record in sent))
        assert own.session_token == max(each.token for each in results)
    await check(own, sent, results)
    assert sorted(told[5:]) == sorted(results)
    assert commands
    if "max_batch_size" not in options:
        assert list(map(sum, commands)) == [100]


@pytest.mark.parametrize("count", [300, 12_000], ids=["acknowledged whole", "split"])
async def test_a_blocking_producer_calls_back_once_for_each_record(node, own, commands, count):
    sent, told = records(count), {}

    def produce():
        with Client(node.address) as client, client.producer() as producer:
            for topic in PARTITIONS:
                producer.send(topic, b"before")
            deliveries = [
                producer.submit(
                    topic,
                    *record,
                    on_delivery=lambda _, result, at=at: told.setdefault(at, []).append(result),
                )
                for at, (topic, record) in enumerate(sent)
            ]
            producer.flush()
            assert producer.pending == 0
            return [each.result() for each in deliveries]

    results = await asyncio.to_thread(produce)
    await check(own, sent, results)
    assert [told[at] for at in range(count)] == [[each] for each in results]
    assert commands


async def test_a_backlog_is_cut_by_partition(own):
    sent = [("a", ProducerRecord(bytes(200), b"%d" % n, timestamp_ms=n)) for n in range(15_000)]
    told = []
    async with own.producer() as producer:
        await warm(producer)
        sending = asyncio.create_task(producer.send("a", b"before", b"key"))
        deliveries = [
            await producer.submit(t, *each, on_delivery=lambda *got: told.append(got)) for t, each in sent
        ]
        assert producer.pending == len(sent)
        await producer.flush()
        assert all(each.done for each in deliveries)
        assert (await sending).partition == partition_of_key(b"key", 40)
    results = [each.result() for each in deliveries]
    assert len({(each.partition, each.token) for each in results}) == 40
    assert len({each.token for each in results}) > 2
    assert sorted(result for _, result in told) == sorted(results)
    await check(own, sent, results)


async def test_a_partition_that_is_refused_fails_no_other(own, monkeypatch):
    async with own.producer() as producer:
        await asyncio.gather(*(producer.send("a", b"before", partition=n) for n in range(39)))
        monkeypatch.setattr(producers, "MAX_STREAMS_PER_PRODUCER", 39)
        keys = [b"%d" % n for n in range(200)]
        results = await asyncio.gather(
            *(producer.send("a", b"v", each) for each in keys), return_exceptions=True
        )
    failed = [isinstance(each, Exception) and not each.outcome_unknown for each in results]
    assert failed == [partition_of_key(each, 40) == 39 for each in keys]
    assert any(failed)


async def test_a_record_above_a_new_limit_fails_no_other_topic(node, own):
    async with AsyncClient(node.address) as admin, own.producer() as producer:
        await warm(producer)
        await admin.alter_topic("b", max_record_bytes=10)
        deliveries = [await producer.submit(topic, bytes(20), b"k") for topic in "abc"]
        with pytest.raises(RecordTooLarge):
            await deliveries[1]
        assert [(await deliveries[at]).topic for at in (0, 2)] == ["a", "c"]


@pytest.mark.parametrize("options", [{}, {"enable_idempotence": False}, {"max_batch_size": 700}], ids=str)
async def test_a_record_above_a_new_limit_fails_no_other_of_its_batch(node, own, options):
    sent = [
        ("b", ProducerRecord(bytes(50 if n % 17 == 3 else 5), b"%d" % n, timestamp_ms=n)) for n in range(90)
    ]
    told = []
    async with AsyncClient(node.address) as admin, own.producer(**options) as producer:
        await warm(producer)
        await admin.alter_topic("b", max_record_bytes=20)
        deliveries = [
            await producer.submit(topic, *each, on_delivery=lambda error, _: told.append(type(error)))
            for topic, each in sent
        ]
        with pytest.raises(DeliveryFailed) as raised:
            await producer.flush()
    assert raised.value.count == told.count(RecordTooLarge) == 6
    assert len(told) == 90
    small = [at for at in range(90) if at % 17 != 3]
    results = [deliveries[at].result() for at in small]
    assert own.session_token.covers(max(each.token for each in results))
    await check(own, [sent[at] for at in small], results)


async def test_a_guarded_record_keeps_its_place_among_keyed_ones(own):
    keys = [key for n in range(60) if partition_of_key(key := b"%d" % n, 3) == 1][:2]
    async with own.producer() as producer:
        await producer.send("b", b"before", partition=0)
        results = await asyncio.gather(
            producer.send("b", b"0", keys[0]),
            producer.send("b", b"1", partition=1, expected_end=1),
            producer.send("b", b"2", keys[1]),
        )
    assert [each.offset for each in results] == [0, 1, 2]


async def test_an_encrypted_log_stores_one_command_whose_keys_a_condition_sees(tmp_path):
    sent = records(100)
    settings = {"encryption.key_file": write_keys(tmp_path / "keys", bytes(range(32)))}
    async with quorumlog.open_async(tmp_path / "log", settings=settings) as log:
        for topic, count in PARTITIONS.items():
            await log.create_topic(topic, count)
        async with log.producer() as producer:
            await warm(producer)
            results = await asyncio.gather(*(producer.send("a", b"before", b"%d" % n) for n in range(50)))
            assert len({each.token for each in results}) <= 2
            with pytest.raises(GuardFailed):
                await log.append("a", b"late", b"9", if_unchanged=None)
            results = await asyncio.gather(*(producer.send(topic, *record) for topic, record in sent))
        await check(log, sent, results)
    assert not files_with(tmp_path / "log", b"v" * 200)


async def test_records_without_a_key_rotate_among_keyed_ones(own):
    async with own.producer() as producer:
        await warm(producer)
        partitions = []
        for _ in range(6):
            sends = [producer.send("a", b"v", b"%d" % n) for n in range(5)] + [
                producer.send("b", b"v") for _ in "12"
            ]
            *_, one, other = await asyncio.gather(*sends)
            assert one.partition == other.partition
            partitions.append(one.partition)
    assert sorted(partitions) == [0, 0, 1, 1, 2, 2]


async def test_records_in_flight_time_out_with_an_unknown_outcome(node, own, monkeypatch):
    async with own.producer(delivery_timeout_ms=1_000) as producer:
        await warm(producer)
        arrived = asyncio.Event()
        monkeypatch.setattr(node.engine, "submit", lambda *_: arrived.set())
        monkeypatch.setattr(node.engine, "begin", lambda *_: arrived.set() or asyncio.Future())
        in_flight = [await producer.submit("a", b"v", b"%d" % n) for n in range(9)]
        await arrived.wait()
        with pytest.raises(DeliveryTimeout):
            await producer.flush(timeout_ms=1)
        for delivery in in_flight:
            with pytest.raises(DeliveryTimeout) as raised:
                await delivery
            assert raised.value.outcome_unknown
        assert producer.pending == 0
