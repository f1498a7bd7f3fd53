"""Every reader sees the same records before and after the archive merges their batches."""

from __future__ import annotations

import asyncio
from collections.abc import AsyncIterator
from pathlib import Path

import pytest

import quorumlog
from quorumlog.backup import maker
from quorumlog.backup.cluster_reader import ClusterReader
from quorumlog.backup.directory_reader import read_directory
from quorumlog.backup.index import Backup
from quorumlog.backup.restorer import restore
from quorumlog.backup.target import DirectoryTarget
from quorumlog.client import AsyncClient
from quorumlog.local.addresses import free_addresses
from quorumlog.node import verify
from quorumlog.node.cleaner import cleaner
from quorumlog.node.http.search import scan
from quorumlog.node.reading import encoder, reader, selection
from quorumlog.proto import delays
from quorumlog.proto.batch import ENCODING_COLUMNS, ENCODING_MERGED
from quorumlog.storage.catalogue.batch_file import BatchFile
from quorumlog.storage.disk.files import OsFiles
from quorumlog.storage.format import ROW_ENCRYPTED
from quorumlog.storage.format.offset_index import BatchRow
from tests.support.backups import back_up, content, silent
from tests.support.kafka.fetching import LARGEST, consumed
from tests.support.kafka.fetching import found as found_at
from tests.support.kafka.wire import Wire
from tests.support.keys import OLD, write_keys
from tests.support.local_node import LocalNode, batch_of
from tests.support.node.fixtures import StartNode
from tests.support.node.http import search
from tests.support.node.merged_batches import TOPIC, alternating, archive, batches, fill, read
from tests.support.waiting import until


@pytest.fixture(autouse=True)
def eager(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(cleaner, "PAUSE_S", 0.02)


@pytest.fixture
async def node(start_node: StartNode) -> LocalNode:
    return await start_node(http__listen="127.0.0.1:0", log__reclaim_within="1s")


@pytest.fixture
async def client(node: LocalNode) -> AsyncIterator[AsyncClient]:
    async with AsyncClient(node.address) as client:
        yield client


async def observe(node: LocalNode, client: AsyncClient) -> dict[str, object]:
    records = await read(client)
    times = sorted({each.append_time_ms + later for each in records for later in (0, 1)})
    fetched = [await node.fetch(TOPIC, each.offset, max_bytes=1) for each in records[3:]]
    assert await asyncio.to_thread(alternating, node.address) == records
    return {
        "records": records,
        "range": await read(client, start=17, end=43),
        "reverse": await read(client, reverse=True),
        "batches": await batches(client, start=17, end="latest"),
        "reverse batches": await batches(client, reverse=True),
        "seeks": [await client.offsets_for_time(TOPIC, each) for each in (1, *times)],
        "split": [
            [(each.base_offset, each.header.span, each.append_time_ms, each.header.encoding) for each in one]
            for one in (response.batches for response in fetched)
        ],
        "times": [(m.first_append_time_ms, m.last_append_time_ms) for m in await client.measure_topic(TOPIC)],
        "waiting": [each.waiting_since_ms for each in (await client.describe_group("group")).partitions],
        "page": [await search(node, order=order, limit=37) for order in ("oldest", "newest")],
    }


@pytest.mark.slow
async def test_merging_is_invisible(
    node: LocalNode, client: AsyncClient, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(scan, "WINDOW_BYTES", 3_000)
    await fill(client)
    async with client.consumer(TOPIC, group="group") as consumer:
        for _ in range(30):
            await consumer.getone()
    before = await observe(node, client)
    await archive(client)
    stored = (await node.fetch(TOPIC, 0, encodings=[ENCODING_MERGED])).batches
    assert [each.header.encoding for each in stored] == [ENCODING_MERGED, ENCODING_COLUMNS, ENCODING_MERGED]
    for name, found in (await observe(node, client)).items():
        assert found == before[name], name


@pytest.mark.slow
async def test_a_split_response_continues_into_the_next_merged_batch(
    node: LocalNode, client: AsyncClient, monkeypatch: pytest.MonkeyPatch
) -> None:
    for module in (encoder, reader, selection):
        monkeypatch.setattr(module, "MAX_BATCHES", 10)
    await node.create(TOPIC)
    for _ in range(40):
        await node.produce(batch_of(TOPIC, [bytes(4_000)]))  # 16 fill a merged batch
    await archive(client)
    response = await node.fetch(TOPIC, 14)
    assert [each.base_offset for each in response.batches] == list(range(14, 24))
    assert response.next_offset == 24


@pytest.mark.slow
async def test_trimming_redaction_and_queues_work_inside_a_merged_batch(client: AsyncClient) -> None:
    await fill(client, 60)
    records = await read(client)
    await archive(client)
    await client.trim_topic(TOPIC, 7, partition=0)
    await client.trim_topic(TOPIC, "latest", partition=1)
    for offset in (12, records[-1].offset):
        await client.redact(TOPIC, 0, offset)
    left = records[7:12] + records[13:-1]
    assert await read(client) == left
    assert (await client.offsets_for_time(TOPIC, 1))[0] == 7
    assert (await client.measure_topic(TOPIC))[0].first_append_time_ms == left[0].append_time_ms
    jobs = []
    async with client.queue(TOPIC, group="workers") as queue:
        async for job in queue:
            jobs.append(job.record._replace(fence=0))
            await job.ack()
            if len(jobs) == len(left):
                break
    assert sorted(jobs, key=lambda each: each.offset) == left  # a queue fetches its jobs concurrently


def rows_of(backup: Backup, directory: Path) -> list[BatchRow]:
    (topic,), rows = backup.topics, []
    for file in topic.files:
        offset_index = BatchFile.of_archive(OsFiles(), directory / file.name).offset_index
        for number, first in enumerate(file.starts):
            rows += offset_index.rows(topic.topic_id, number, first, 1 << 20, 512)
    return rows


@pytest.mark.slow
@pytest.mark.parametrize("is_encrypted", [False, True])
async def test_backups_begin_and_end_inside_merged_batches(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, is_encrypted: bool
) -> None:
    monkeypatch.setattr(maker, "SMALL_BYTES", 0)
    monkeypatch.setattr(maker, "FILE_BYTES", 600)
    settings = {"log.reclaim_within": "1s"}
    if is_encrypted:
        settings["encryption.key_file"] = write_keys(tmp_path / "keys", OLD)
    target = DirectoryTarget(tmp_path / "backups")
    async with quorumlog.open_async(tmp_path / "data", settings=settings) as log:
        await fill(log, 50)
        first = await back_up(log, target)
        await fill(log)
        await archive(log)
        await log.trim_topic(TOPIC, 2, partition=0)  # the first file is read again, up to the second
        expected = await content(log)
        backups = [await back_up(log, target)]
        assert set(first.files) & set(backups[0].files)
        backups.append(await maker.BackupMaker(ClusterReader(log), target, 0, silent, is_full=True).make())
    assert verify.main([str(tmp_path / "data")]) == 0
    with read_directory(tmp_path / "data") as source:  # without the key
        backups.append(await maker.BackupMaker(source, target, 0, silent).make())
    incremental, full = (rows_of(each, tmp_path / "backups") for each in backups[:2])
    assert sum(row.count for row in incremental) == sum(row.count for row in full) == len(expected)
    assert {row.encoding for row in full} == {ENCODING_COLUMNS, ENCODING_MERGED}
    assert {bool(row.flags & ROW_ENCRYPTED) for row in incremental + full} == {is_encrypted}
    for backup in backups:
        restore(backup, target, tmp_path / backup.id, "n1", "quorumlog", silent)
        async with quorumlog.open_async(tmp_path / backup.id, settings=settings) as copy:
            assert await content(copy) == expected


@pytest.mark.slow
async def test_a_clock_rewind_caps_the_times_inside_a_merged_batch(
    node: LocalNode, client: AsyncClient
) -> None:
    await fill(client, 60)
    await archive(client)
    times = [each.append_time_ms for each in await read(client)]
    machine, to_ms = node.raft_group.machine, times[20]
    machine.clock_changes.rewinds.append((machine.active_base, to_ms))
    expected = [min(each, to_ms) for each in times]
    assert [each.append_time_ms for each in await read(client)] == expected
    assert [each.append_time_ms for each in await asyncio.to_thread(alternating, node.address)] == expected
    assert {each.append_time_ms for each in (await node.fetch(TOPIC, 0)).batches} == set(expected)
    assert (await client.offsets_for_time(TOPIC, to_ms))[0] == times.index(to_ms)
    assert (await client.offsets_for_time(TOPIC, to_ms + 1))[0] == len(times)


@pytest.mark.slow
async def test_timers_are_not_merged(node: LocalNode, client: AsyncClient) -> None:
    topic = await client.create_topic(TOPIC)
    group = node.raft_group.machine.groups.named
    async with client.queue(TOPIC, group="workers", idle_ms=1) as queue:
        assert await queue.next_job() is None
        for count in range(1, 21):
            await queue.send(b"job", delay="1h")
            await until(
                lambda count=count: group("workers").topics[topic.topic_id].waiting(0).delayed == count
            )
    hidden = delays.timer_topic_of(group("workers").group_id, topic.topic_id)
    await archive(client, hidden)
    response = await node.fetch(hidden, 0, partition=delays.lane_of(3_600_000), encodings=[ENCODING_MERGED])
    assert len(response.batches) == 20


@pytest.mark.slow
async def test_kafka_clients_fetch_and_seek_in_merged_batches(start_node: StartNode) -> None:
    address = free_addresses(1)[0].client
    node = await start_node(kafka__listen=address, log__reclaim_within="1s")
    timestamps = [30, 10, 50, 90, 20, 90, 70, 40]

    def observe_kafka() -> list[object]:
        with Wire(address) as wire:
            return [
                consumed(wire),
                consumed(wire, 3),
                *(found_at(wire, each) for each in (LARGEST, 91, *timestamps)),
            ]

    async with AsyncClient(node.address) as client, client.producer() as producer:
        await client.create_topic("t")
        for each in timestamps:
            await producer.send("t", b"%d" % each, timestamp_ms=each)
        before = await asyncio.to_thread(observe_kafka)
        await archive(client, "t")
    assert len((await node.fetch("t", 0, encodings=[ENCODING_MERGED])).batches) == 1
    assert await asyncio.to_thread(observe_kafka) == before
