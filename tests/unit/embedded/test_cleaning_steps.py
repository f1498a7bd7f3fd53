"""The cleaner works in bounded steps. These tests run a real embedded log in virtual time."""

import asyncio
import os

import pytest

import quorumlog
from quorumlog.client import ProducerRecord
from quorumlog.node.cleaner import planner
from tests.explore.model.disk import KEYS
from tests.support import virtual_time
from tests.support.embedded.cleaning import cleaner_of, fill, group_of, is_on_disk
from tests.support.keys import write_keys
from tests.support.older_level import older_level

SETTINGS = {"log.segment_bytes": "64KiB", "log.segment_entries": 100}
COMPACT = {"cleanup": "compact", "max_compaction_lag": "1s"}


def in_virtual_time(test):
    return virtual_time.in_virtual_time(test, smallest=("GROUP_BYTES", "STEP_S"))


async def put(log, partitions, value):
    async with log.producer() as producer:
        await producer.send_records("orders", [ProducerRecord(value, b"k", partition=p) for p in partitions])


async def read(log):
    async with log.consumer("orders", end="latest") as consumer:
        return sorted([(record.partition, record.offset) async for record in consumer])


def archived(log):
    machine = group_of(log).machine
    return machine.archives.topics.get(machine.topics.named("orders").topic_id)


async def next_step(log):
    before = archived(log)
    async with asyncio.timeout(20):
        while archived(log) is before:  # noqa: ASYNC110 - virtual time
            await asyncio.sleep(0.01)


async def two_values_each(log, partitions):
    await log.create_topic("orders", partitions)
    for _ in range(2):
        await put(log, range(partitions), os.urandom(5000))
    await fill(log)


@pytest.mark.slow
@in_virtual_time
async def test_only_dirty_partitions_are_rewritten(tmp_path):
    async with quorumlog.open_async(tmp_path, settings=SETTINGS) as log:
        await two_values_each(log, 48)
        await log.alter_topic("orders", **COMPACT)
        await asyncio.sleep(15)
        stats = cleaner_of(log).stats
        before = stats.written_bytes
        await put(log, [7], b"new")
        await fill(log)
        await asyncio.sleep(10)
        assert await read(log) == [(p, 1 + (p == 7)) for p in range(48)]
        assert archived(log).records == 48
        assert stats.written_bytes - before < archived(log).size_bytes / 10
        assert archived(log).progress is not None


@pytest.mark.slow
@pytest.mark.parametrize("is_moved", [False, True], ids=["from the log", "from a shared file"])
@in_virtual_time
async def test_a_compaction_completes_with_a_restart_after_every_step(tmp_path, is_moved):
    async with quorumlog.open_async(tmp_path, settings=SETTINGS) as log:
        await two_values_each(log, 4)
        if is_moved:
            await log.redact("other", 0, 0)
            await asyncio.sleep(10)
        await log.alter_topic("orders", **COMPACT)
    for done in range(0 if is_moved else 1, 5):
        async with quorumlog.open_async(tmp_path, settings=SETTINGS) as log:
            await next_step(log)
            assert await read(log) == [(p, offset) for p in range(4) for offset in range(p < done, 2)]
    async with quorumlog.open_async(tmp_path, settings=SETTINGS) as log:
        await log.undo_compaction("orders")
        assert len(await read(log)) == 8


@pytest.mark.slow
@in_virtual_time
async def test_a_move_between_steps_neither_loses_records_nor_ages_their_tombstones(tmp_path):
    async with quorumlog.open_async(tmp_path, settings=SETTINGS) as log:
        await two_values_each(log, 8)
        await log.alter_topic("orders", **COMPACT)
        await next_step(log)
        covered = archived(log).progress.next_base
        await put(log, [0, 7], None)
        await put(log, [1], b"SECRET")
        await log.redact("orders", 1, 2)
        await log.alter_topic("orders", max_compaction_lag="1d")
        moved = False
        while archived(log).running_compaction:
            moved |= archived(log).next_base > covered
            await next_step(log)
        assert moved
        assert archived(log).alone_before == covered
        await log.alter_topic("orders", max_compaction_lag="1s", delete_retention="1s")
        await asyncio.sleep(15)
        assert await read(log) == [(p, 1) for p in range(2, 7)]
        assert not is_on_disk(tmp_path, b"SECRET")


@in_virtual_time
async def test_trimming_one_partition_releases_only_its_file(tmp_path):
    async with quorumlog.open_async(tmp_path, settings=SETTINGS) as log:
        await two_values_each(log, 3)
        await log.alter_topic("orders", **COMPACT)
        await asyncio.sleep(10)
        await log.trim_topic("orders", 2, partition=1)
        await next_step(log)
        assert (len(archived(log).files), await read(log)) == (2, [(0, 1), (2, 1)])


@in_virtual_time
@pytest.mark.slow
async def test_a_key_rotation_rewrites_each_file_once_in_steps(tmp_path, monkeypatch):
    settings = SETTINGS | {"encryption.key_file": write_keys(tmp_path / "keys", *KEYS.values())}
    async with quorumlog.open_async(tmp_path / "data", settings=settings) as log:
        await two_values_each(log, 4)
        await log.alter_topic("orders", **COMPACT)
        await asyncio.sleep(10)
        monkeypatch.setattr(planner, "STEP_BYTES", 1)
        old = set(archived(log).files)
        seen = set(old)
        await log.use_key([*KEYS][1], rewrite=True)
        while not archived(log).redacted_through:
            await next_step(log)
            assert len(set(archived(log).files) - seen) <= 1
            seen.update(archived(log).files)
        assert len(seen) == 8
        assert old.isdisjoint(archived(log).files)


@pytest.mark.slow
@in_virtual_time
async def test_the_size_limit_counts_all_files_of_a_segment(tmp_path):
    limit = 8 << 20
    async with quorumlog.open_async(tmp_path, settings=SETTINGS | {"log.retention_bytes": limit}) as log:
        await log.create_topic("orders", 500)  # each view lists every partition
        async with log.producer() as producer:
            for _ in range(150):
                await producer.send("orders", os.urandom(60_000))
        await asyncio.sleep(10)
        size = sum(path.stat().st_size for path in (tmp_path / "group-0" / "log").iterdir())
        assert limit <= size <= 1.05 * limit


@pytest.mark.parametrize("is_replicated", [False, True], ids=["node setting", "cluster setting"])
@in_virtual_time
@pytest.mark.slow
async def test_an_upgrade_retains_what_the_size_limit_retained(tmp_path, is_replicated):
    key, limit = "log.retention_bytes", "256KiB"
    settings = {"log.segment_bytes": "64KiB"} | ({} if is_replicated else {key: limit})

    async def retained(log):
        await asyncio.sleep(10)
        return (await log.describe_topic("orders")).records

    async def meaning(log):
        return next(each.help for each in await log.settings() if each.key == key)

    with older_level(3):
        async with quorumlog.open_async(tmp_path, settings={"log.segment_bytes": "64KiB"}) as log:
            await log.create_topic("orders", 500)  # each view lists every partition
            for _ in range(40):
                await log.append("orders", os.urandom(10_000))
    async with quorumlog.open_async(tmp_path, settings=settings) as log:
        if is_replicated:
            await log.set_setting(key, limit)
        before, old_meaning = await retained(log), await meaning(log)
        assert 256 * 1024 // 10_000 <= before < 40, "only the segments count"
    async with quorumlog.open_async(tmp_path, settings=settings) as log:
        assert await retained(log) == before
        await log.set_setting(key, "none")
        await log.set_setting(key, limit if is_replicated else "default")
        assert await retained(log) < before
        assert await meaning(log) != old_meaning
