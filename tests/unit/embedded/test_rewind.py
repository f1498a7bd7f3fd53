"""A log whose time was a year ahead is rewound: everything that goes by age works again."""

import time
from types import SimpleNamespace

import pytest

import quorumlog
from quorumlog.raft.maintenance import retention
from tests.support.embedded.cleaning import SETTINGS, cleaner_of, group_of, passes, purge, values
from tests.support.embedded.clock import clock
from tests.support.waiting import until

__all__ = ["clock"]

pytestmark = pytest.mark.slow
YEAR_MS = 365 * 86_400_000


@pytest.fixture
async def log(tmp_path, clock):
    async with quorumlog.open_async(tmp_path, settings=SETTINGS) as log:
        yield log


async def write(log, count=25, topic="orders"):
    """Write a batch for each record: more than a segment holds."""
    async with log.producer() as producer:
        for _ in range(count):
            await producer.send(topic, b"value", key=b"key")


async def rewind(log, clock):
    clock.ahead_ms = 0
    await log.set_setting("log.time", "now")


async def test_records_do_not_expire_by_the_time_before_a_rewind(tmp_path, clock, monkeypatch):
    clock.ahead_ms = YEAR_MS
    async with quorumlog.open_async(tmp_path, settings=SETTINGS) as log:
        await until(lambda: group_of(log).consensus.retention_time_ms)
        monkeypatch.setattr(retention.Retention, "tick", postpone)
        await log.create_topic("orders", config={"retention": "1h"})
        await write(log, 2)
        await rewind(log, clock)
        await passes(log)
        await check_times(log, 2)


def postpone(self, now):
    self._next_check = now + retention.CHECK_S


async def check_times(log, count):
    """Append times ascend and are not in the future, and each of them is found."""
    reader = group_of(log).reader
    place = reader.place("orders", 0)
    async with log.consumer("orders", end="latest") as consumer:
        times = [record.append_time_ms async for record in consumer]
    assert len(times) == count
    assert times == sorted(times)
    assert times[-1] <= time.time() * 1000
    for time_ms in set(times):
        assert await group_of(log).lookups.offset_at_time(place, time_ms) == (times.index(time_ms), time_ms)
    assert await group_of(log).lookups.offset_at_time(place, times[-1] + 1) == (count, 0)
    return times


@pytest.mark.slow
async def test_times_ascend_in_segments_and_archives_and_after_a_restart(tmp_path, clock):
    async with quorumlog.open_async(tmp_path, settings=SETTINGS) as log:
        await log.create_topic("orders")
        for _ in range(2):
            await write(log)
            clock.ahead_ms = YEAR_MS
            await write(log)
            await purge(log)
            await write(log)
            written_ms = time.time_ns() // 1_000_000
            await rewind(log, clock)
        await write(log)
        times = await check_times(log, 175)
        assert times[149] >= written_ms, "no record appears older than it is"
        await purge(log)
        assert await check_times(log, 175) == times
        machine = group_of(log).machine
        newest = machine.archives.topics[machine.topics.named("orders").topic_id].files[-1]
        assert machine.offset_indexes.archive.open(newest).offset_index.last_append_time_ms == times[-1], (
            "it spans the rewind"
        )
    async with quorumlog.open_async(tmp_path, settings=SETTINGS) as log:
        assert await check_times(log, 175) == times


@pytest.mark.slow
@pytest.mark.parametrize("is_archived", [False, True])
async def test_the_age_limit_of_the_log_applies_again(log, clock, is_archived):
    await log.create_topic("orders")
    await log.set_setting("log.retention_age", "1s")
    clock.ahead_ms = YEAR_MS
    await write(log)
    if is_archived:
        await purge(log)
    await passes(log)
    await rewind(log, clock)
    partition = group_of(log).machine.topics.named("orders").partitions[0]
    await until(lambda: partition.start_offset == 25)


async def test_compaction_and_its_undo_end(log, clock):
    await log.create_topic("orders", cleanup="compact", min_compaction_lag="10ms", max_compaction_lag="20ms")
    await log.create_topic("undone", cleanup="compact", max_compaction_lag="1ms")
    machine = group_of(log).machine
    await write(log, topic="undone")
    undone = machine.topics.named("undone").topic_id
    await until(lambda: undone in machine.archives.topics)
    clock.ahead_ms = YEAR_MS
    await log.alter_topic("undone", max_compaction_lag="1h")  # its undo starts again
    await write(log)
    await log.set_setting("log.clean_undo", "1s")
    await passes(log)
    await rewind(log, clock)
    orders = machine.topics.named("orders")
    await until(lambda: orders.compacted_at > machine.clock_changes.rewinds[0][0])
    assert len(await values(log)) < 25
    await until(lambda: machine.archives.topics[undone].before is None)


async def test_unused_groups_and_producers_age_from_the_rewind(log, clock):
    await log.create_topic("orders")
    clock.ahead_ms = YEAR_MS
    async with log.outbox("importer") as outbox:
        await outbox.send("orders", b"value", mark=1)
    async with log.queue("orders", group="readers") as queue:
        await queue.send(b"job", delay="1h")
    await log.ensure_topic("deleted")
    await write(log, 1, "deleted")
    await log.delete_topic("deleted")
    await rewind(log, clock)
    machine = group_of(log).machine
    (producer,) = machine.producers.named()
    times = {producer.used_ms, machine.groups.named("readers").emptied_ms, machine.redactions.deleted_ms}
    assert times == {machine.clock_changes.rewinds[0][1]}


async def test_a_rewind_changes_nothing_if_the_time_is_right(log, clock):
    await log.create_topic("orders")
    await rewind(log, clock)
    assert not group_of(log).machine.clock_changes.rewinds


async def test_a_process_that_stood_still_has_no_blocked_cleaner(log, monkeypatch):
    await passes(log)
    term, now_s = cleaner_of(log)._term, [0.0]
    with monkeypatch.context() as patch:
        patch.setattr(term, "_loop", SimpleNamespace(time=lambda: now_s[0]))
        for now_s[0] in (1.0, 3_600.0):
            term._report(["a segment is being sealed"])
        assert not group_of(log).consensus.alarms
