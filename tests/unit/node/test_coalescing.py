"""Merging small batches while they are read changes no record."""

import asyncio
import random
from itertools import accumulate

import pytest

from quorumlog.client import AsyncClient, DataDamaged, UnreadableBatch
from quorumlog.local.addresses import free_addresses
from quorumlog.node.reading import encoder
from quorumlog.node.reading.coalescing import merge_bodies, read_bodies, small_runs
from quorumlog.proto import batch_pb2
from quorumlog.proto.batch import (
    ENCODING_KAFKA,
    ENCODING_MERGED,
    BatchError,
    Record,
    decode_batch,
    encode_batch,
)
from quorumlog.proto.batch_pb2 import BatchBody, RecordHeaders
from quorumlog.proto.checksum import crc32c, key_id_of
from quorumlog.storage.archive.merging import MERGED_BYTES, MERGED_RECORDS
from quorumlog.storage.format.offset_index import BatchRow, PackedRows
from tests.support.kafka.fetching import APPEND_TIME, ask, consumed
from tests.support.kafka.wire import Wire, batches_of, creation
from tests.support.keys import OLD, write_keys
from tests.support.local_node import batch_of
from tests.support.node.fetch_stream import PartitionStream
from tests.support.node.merged_batches import TOPIC, alternating, batches, fill, read
from tests.support.storage.archive import KEY, KEYS, contents, random_record


def stored(number, records, codec=batch_pb2.CODEC_NONE):
    header, body = encode_batch(records, codec)
    return BatchRow.of(header, 10 + number, 0, 1_000 + number // 3, 0), body


def with_body(batch, body):
    return batch[0]._replace(body_size=len(body), body_crc=crc32c(body)), body


def placed(written, gap_bytes=50):
    """Give the batches consecutive offsets, and positions in one file."""
    bases = accumulate((row.span for row, _ in written), initial=7)
    positions = accumulate((len(body) + gap_bytes for _, body in written), initial=0)
    return [
        (row._replace(base_offset=base, position=position), body)
        for (row, body), base, position in zip(written, bases, positions, strict=False)
    ]


def coalesced(written, keyring=None):
    content = bytearray(written[-1][0].position + len(written[-1][1]))
    for row, body in written:
        content[row.position : row.position + len(body)] = body
    bodies, found = dict(written), []
    for run, is_small in small_runs(PackedRows.of([row for row, _ in written])):
        merged = is_small and merge_bodies(
            run, read_bodies(run, lambda at, size: bytes(content[at : at + size])), keyring, MERGED_RECORDS
        )
        found += merged or [(row, bodies[row]) for row in run]
    return found


@pytest.mark.parametrize("seed", range(12))
def test_merged_runs_have_the_same_records_within_the_limits_of_an_archive(seed):
    dice = random.Random(seed)
    sizes, codecs = [1] * 30 + [2, 5, 16, 17][: seed % 5], batch_pb2.Codec.values()[: 1 + seed % 3]

    def record():
        return random_record(dice) if seed % 2 else Record(b"v", dice.choice([b"k", None][: 1 + seed % 4]))

    written = [
        stored(n, [record() for _ in range(dice.choice(sizes))], dice.choice(codecs)) for n in range(600)
    ]
    written = placed(written, 20_000 if seed == 4 else 50)
    if seed > 8:  # as after the batches of aborted transactions were dropped
        written = [each for each in written if dice.random() < 0.98]
    found = coalesced(written)
    assert contents(found) == contents(written)
    assert len(found) < len(written) / 2
    merged = [decode_batch(row.header(), body) for row, body in found if row.encoding == ENCODING_MERGED]
    assert all(len(each) <= MERGED_RECORDS and each.size < 1.2 * MERGED_BYTES for each in merged)


@pytest.mark.parametrize(
    "body",
    [
        b"\xff\xff",
        b"\x0a\x09abc",  # its length reaches into the next body
        b"\x12\x01k",
        BatchBody(values=[b"a", b"b"]),
        BatchBody(values=[b"a"], keys=[b"k", b"l"]),
        BatchBody(values=[b"a"], timestamp_deltas=[1, 2]),
        BatchBody(values=[b"a"], timestamp_deltas=[2**63 - 1]),
        BatchBody(values=[b"a"], null_values=[1]),
        BatchBody(values=[b"a"], null_values=[0, 0]),
        BatchBody(values=[b"a"], null_keys=[0]),
        BatchBody(values=[b"a"], keys=[b"k"], null_keys=[1]),
        BatchBody(values=[b"a"], headers=[RecordHeaders(position=1, names=["h"], values=[b""])]),
        BatchBody(values=[b"a"], headers=[RecordHeaders(names=["h"])]),
        BatchBody(values=[b"a"], offset_deltas=[0]),
        BatchBody(values=[b"a"], parts=batch_pb2.BatchParts(spans=[1])),
    ],
)
@pytest.mark.parametrize("key", [None, b"key"])
def test_an_irregular_body_is_not_merged(body, key):
    written = [stored(number, [Record(b"value", key)]) for number in range(9)]
    written[4] = with_body(written[4], body if isinstance(body, bytes) else body.SerializeToString())
    assert coalesced(placed(written)) == placed(written)


@pytest.mark.slow
def test_a_changed_body_never_changes_another_batch():
    dice, merged = random.Random(0), 0
    for _ in range(1_000):
        records = [[random_record(dice) for _ in range(dice.choice([1, 2]))] for _ in range(4)]
        written = [
            stored(n, [Record(r.value and b"v", r.key, r.headers, n) for r in x])
            for n, x in enumerate(records)
        ]
        body = bytearray(written[1][1])
        body[dice.randrange(len(body))] = dice.choice(
            [0, 1, 2, 10, 18, 26, 34, 42, 50, 58, dice.randrange(256)]
        )
        written[1] = with_body(written[1], bytes(body))
        found = coalesced(written := placed(written))
        try:
            expected = contents(written)
        except BatchError:
            assert found == written
        else:
            assert contents(found) == expected
            merged += len(found) == 1
    assert 100 < merged < 900


@pytest.mark.parametrize(
    ("sizes", "count"), [([9_000, 0, 0, 0], 1), ([9_000] * 4, 4), ([70_000] + [0] * 30, 31)]
)
def test_compressed_batches_are_merged_only_if_they_stay_small(sizes, count):
    written = [stored(n, [Record(bytes(size))], batch_pb2.CODEC_ZSTD) for n, size in enumerate(sizes)]
    assert len(coalesced(placed(written))) == count


def test_a_kafka_batch_ends_a_run():
    written = [stored(number, [Record(b"value")]) for number in range(11)]
    written[5] = written[5][0]._replace(encoding=ENCODING_KAFKA), written[5][1]
    assert [row.count for row, _ in coalesced(placed(written))] == [5, 1, 5]


def test_both_checksums_of_an_encrypted_batch_are_verified_and_a_backup_keeps_it():
    plain = placed([stored(number, [Record(b"value")]) for number in range(5)])
    written = placed([KEYS.encrypt(key_id_of(KEY), *each) for each in plain])
    (merged,) = coalesced(written, KEYS)
    assert contents([merged]) == contents(plain)
    assert coalesced(written) == written
    for wrong in (
        (written[2][0]._replace(body_crc=1), written[2][1]),
        KEYS.encrypt(key_id_of(KEY), plain[2][0]._replace(body_crc=1), plain[2][1]),
    ):
        changed = placed([*written[:2], wrong, *written[3:]])
        assert coalesced(changed, KEYS) == changed


async def encodings(node, topic=TOPIC):
    return [
        each.header.encoding for each in (await node.fetch(topic, 0, encodings=[ENCODING_MERGED])).batches
    ]


@pytest.mark.parametrize("is_encrypted", [False, pytest.param(True, marks=pytest.mark.slow)])
@pytest.mark.slow
async def test_readers_cannot_tell_a_merged_run(start_node, tmp_path, monkeypatch, is_encrypted):
    async def observe():
        return (
            await read(client),
            await read(client, start=17, end=43),
            await read(client, reverse=True),
            await batches(client, start=17, end="latest"),
            await asyncio.to_thread(alternating, node.address),
        )

    settings = {"encryption__key_file": write_keys(tmp_path / "keys", OLD)} if is_encrypted else {}
    node = await start_node(**settings)
    async with AsyncClient(node.address) as client:
        await fill(client)
        await client.trim_topic(TOPIC, 3, partition=0)
        await client.redact(TOPIC, 0, (await read(client))[-2].offset)
        merged = await observe()
        fetched = (await node.fetch(TOPIC, 3, encodings=[ENCODING_MERGED])).batches
        assert fetched[0].header.encoding == ENCODING_MERGED
        assert ENCODING_MERGED not in {each.header.encoding for each in (await node.fetch(TOPIC, 3)).batches}
        monkeypatch.setattr(encoder, "allows_merging", lambda *_: False)
        assert await observe() == merged


@pytest.mark.sample(2)
@pytest.mark.parametrize(("partitions", "counts"), [(1, [250]), (2, [100, 100, 50])])
async def test_a_merged_batch_is_no_longer_than_a_partitions_turn(start_node, partitions, counts):
    node = await start_node()
    await node.create(TOPIC, partitions)
    for _ in range(250):
        await node.produce(batch_of(TOPIC))
    (streamed,) = [
        each async for each in PartitionStream(node.log, TOPIC, end=250, encodings=[ENCODING_MERGED])
    ]
    for response in (streamed, await node.fetch(TOPIC, 0, encodings=[ENCODING_MERGED])):
        assert [each.header.count for each in response.batches] == counts


async def test_a_reader_skips_only_the_malformed_batch_of_a_run(start_node):
    node = await start_node()
    await node.create(TOPIC)
    for number in range(20):
        batch = batch_of(TOPIC, [b"%d" % number])
        if number == 9:
            batch.body = b"\x0a\x09x"
            batch.header.body_crc32c = crc32c(batch.body)
            batch.is_well_formed = True
        await node.produce(batch)
    async with AsyncClient(node.address) as client, client.consumer(TOPIC, end="latest") as consumer:
        assert len(await consumer.getmany(None)) == 9
        with pytest.raises(UnreadableBatch):
            await consumer.getone()
        assert [each.value async for each in consumer] == [b"%d" % number for number in range(10, 20)]


async def test_a_corrupt_batch_in_a_run_is_reported(start_node, tmp_path):
    node = await start_node()
    await node.create(TOPIC)
    for number in range(20):
        await node.produce(batch_of(TOPIC, [b"value %02d" % number]))
    assert await encodings(node) == [ENCODING_MERGED]
    (path,) = (each for each in tmp_path.rglob("*.log") if b"value 09" in each.read_bytes())
    with path.open("r+b") as file:
        file.seek(path.read_bytes().index(b"value 09"))
        file.write(b"V")
    async with AsyncClient(node.address, request_timeout_ms=500) as client:
        with pytest.raises(DataDamaged):
            await read(client)
    assert node.raft_group.log.corruptions


@pytest.mark.slow
async def test_the_large_batches_before_a_corrupt_one_are_delivered(start_node, tmp_path):
    node = await start_node()
    await node.create(TOPIC)
    for number in range(12):
        await node.produce(batch_of(TOPIC, [b"value %02d" % number + bytes(70_000)]))
    (path,) = (each for each in tmp_path.rglob("*.log") if b"value 09" in each.read_bytes())
    with path.open("r+b") as file:
        file.seek(path.read_bytes().index(b"value 09"))
        file.write(b"V")
    async with (
        AsyncClient(node.address, request_timeout_ms=1000) as client,
        client.consumer(TOPIC) as consumer,
    ):
        assert [(await consumer.getone()).offset for _ in range(9)] == list(range(9))
        with pytest.raises(DataDamaged):
            await consumer.getone()


@pytest.mark.slow
async def test_a_kafka_batch_has_one_leader_epoch_and_one_append_time(start_node, monkeypatch):
    address = free_addresses(1)[0].client
    node = await start_node(kafka__listen=address)

    def observe(topic):
        with Wire(address) as wire:
            return len(batches_of(wire.fetch(topic, 0))), consumed(wire), consumed(wire, 3, max_bytes=200)

    async with AsyncClient(node.address) as client, client.producer() as producer:
        await client.create_topic("t")
        stamped = [creation("stamped", configs=APPEND_TIME)]
        await ask(address, lambda wire: wire.call("CreateTopics", 7, topics=stamped))
        for number in range(40):
            await producer.send(["t", "stamped"][number % 2], b"%d" % number, timestamp_ms=number * 7 % 11)
    count, *merged = await asyncio.to_thread(observe, "t")
    assert (count, (await asyncio.to_thread(observe, "stamped"))[0]) == (1, 20)
    monkeypatch.setattr(node.raft_group.machine.leader_epochs, "of_entry", lambda index: index // 30)
    assert await asyncio.to_thread(observe, "t") == (20, *merged)
