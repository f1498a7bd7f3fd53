"""Copies between two real logs."""

from __future__ import annotations

import asyncio
from collections.abc import AsyncIterator, Awaitable, Callable
from pathlib import Path
from typing import Any

import pytest

import quorumlog
from quorumlog.copying import copier
from quorumlog.copying.copier import Copier, CopyPlan
from quorumlog.copying.ledger import CopyRefused
from quorumlog.embedded.log import AsyncEmbeddedLog as Log
from quorumlog.proto import service_pb2


@pytest.fixture
async def source(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> AsyncIterator[Log]:
    """Has the topic "t" with two partitions. A step takes about three small records."""
    monkeypatch.setattr(copier, "STEP_BYTES", 60)
    async with quorumlog.open_async(tmp_path / "source") as log:
        await log.create_topic("t", 2, retention="7d")
        yield log


@pytest.fixture
async def target(tmp_path: Path) -> AsyncIterator[Log]:
    async with quorumlog.open_async(tmp_path / "target") as log:
        yield log


async def fill(log: Log, count: int, partition: int = 0) -> None:
    """Append records whose values are their offsets."""
    first = (await log.end_offsets("t"))[partition]
    async with log.producer() as producer:
        await producer.send_many("t", [b"%d" % each for each in range(first, first + count)], partition)


async def records(log: Log) -> list[Any]:
    async with log.consumer("t", end="latest") as consumer:
        return sorted([each._replace(append_time_ms=0) async for each in consumer])


async def copy(source: Log, target: Log, warn: Any = pytest.fail, **plan: Any) -> Copier:
    made = Copier(source, target, CopyPlan("t", "t", **plan), warn)
    await made.run()
    return made


def before_step(target: Log, number: int, action: Callable[[], Awaitable[object]]) -> None:
    """Do something just before a transaction reaches the target."""
    call = target._link.call

    async def calling(to: Any, request: Any, timeout_s: float) -> Any:
        if isinstance(request, service_pb2.TransactRequest) and request.number == number:
            target._link.call = call
            await action()
        return await call(to, request, timeout_s)

    target._link.call = calling


async def test_records_stay_as_they_are(source: Log, target: Log) -> None:
    assert (await copy(source, target)).copied == 0
    async with source.producer(max_record_size=4 << 20, compression_type="zstd") as producer:
        await producer.send("t", None, b"", [("a", b"1"), ("a", b"")], 1, timestamp_ms=5)
        await producer.send("t", b"", None, partition=1, timestamp_ms=0)
        await producer.send("t", bytes(3 << 20), partition=1)
    await fill(source, 10)
    assert (await copy(source, target, compression="zstd")).copied == 13
    assert (await copy(source, target)).copied == 0
    assert await records(target) == await records(source)
    assert (await target.describe_topic("t")).retention_ms == 7 * 86_400_000


async def test_a_new_cluster_is_recognized_later(source: Log, target: Log) -> None:
    call = source._link.call

    async def without_id_once(to: Any, request: Any, timeout_s: float) -> Any:
        response = await call(to, request, timeout_s)
        if isinstance(request, service_pb2.StatusRequest) and request.local:
            source._link.call = call
            response.message.cluster_id = b""
        return response

    await fill(source, 1)
    source._link.call = without_id_once
    assert [(await copy(source, target)).copied for _ in range(2)] == [1, 0]


async def test_a_topic_keeps_the_settings_of_a_later_compaction(source: Log, target: Log) -> None:
    await source.alter_topic("t", min_compaction_lag="30d")
    await copy(source, target)
    assert (await target.describe_topic("t")).min_compaction_lag_ms == 30 * 86_400_000


async def test_a_topic_that_is_kept_forever_stays_so(source: Log, target: Log) -> None:
    assert not (await source.describe_topic("t")).endless_retention
    await source.alter_topic("t", config={"retention.ms": -1})
    await copy(source, target)
    assert (await target.describe_topic("t")).endless_retention


async def test_a_compacted_topic_keeps_its_settings(source: Log, target: Log) -> None:
    topic = await source.alter_topic("t", cleanup="compact", min_compaction_lag="1h", delete_retention="2h")
    await copy(source, target)
    made = await target.describe_topic("t")
    for name in ("cleanup", "min_compaction_lag_ms", "max_compaction_lag_ms", "delete_retention_ms"):
        assert getattr(made, name) == getattr(topic, name)


@pytest.mark.parametrize("number", [1, 2, 4])
async def test_a_late_step_of_another_copier_repeats_nothing(source: Log, target: Log, number: int) -> None:
    await fill(source, 7)
    await fill(source, 7, 1)
    before_step(target, number, lambda: copy(source, target))
    assert (await copy(source, target)).copied < 14
    assert await records(target) == await records(source)


@pytest.mark.slow
async def test_groups_go_on_at_the_same_record_after_gaps(source: Log, target: Log) -> None:
    await fill(source, 16)
    for offset in range(17):
        await source.commit_offsets(f"at-{offset}", {("t", 0): offset, ("t", 1): 0})
    await source.trim_topic("t", 2, partition=0)
    for offset in (5, 6, 8, 12, 15):
        await source.redact("t", 0, offset)
    await copy(source, target)
    await source.redact("t", 0, 10)  # the copy still has it
    await copy(source, target, groups=[f"at-{offset}" for offset in range(17)])
    kept = [int(each.value) for each in await records(target)]
    assert kept == [2, 3, 4, 7, 9, 10, 11, 13, 14]
    for offset in range(17):
        done = sum(each < offset for each in kept)
        assert (await target.describe_group(f"at-{offset}")).offsets == {("t", 0): done, ("t", 1): 0}


async def test_a_group_is_not_moved_back(source: Log, target: Log) -> None:
    await fill(source, 5)
    await source.commit_offsets("g", {("t", 0): 2})
    assert (await copy(source, target, groups=["g"])).groups == {"g": {0: 2}}
    await target.commit_offsets("g", {("t", 0): 4})
    await copy(source, target, groups=["g"])
    assert (await target.describe_group("g")).offsets == {("t", 0): 4}


async def test_a_queue_is_refused(source: Log, target: Log) -> None:
    await fill(source, 1)
    async with source.queue("t", group="q") as queue:
        await (await anext(aiter(queue))).ack()
    with pytest.raises(CopyRefused, match="q is a queue") as refused:
        await copy(source, target, groups=["q"])
    assert "without --group q" in refused.value.hint


async def test_records_are_not_missed_in_silence(source: Log, target: Log) -> None:
    await fill(source, 2)
    await copy(source, target)
    await fill(source, 4)
    await source.trim_topic("t", 5, partition=0)
    with pytest.raises(CopyRefused, match="deleted offsets 2 to 4") as raised:
        await copy(source, target)
    warnings: list[str] = []
    await copy(source, target, warnings.append, skip_missing=True)
    assert warnings == [raised.value.message]
    assert [each.value for each in await records(target)] == [b"0", b"1", b"5"]


async def test_following_finds_new_partitions(
    source: Log, target: Log, monkeypatch: pytest.MonkeyPatch
) -> None:
    async def grow() -> None:
        await source.add_partitions("t", 3, force=True)
        await fill(source, 1, 2)

    monkeypatch.setattr(copier, "LOOK_S", 0)
    await fill(source, 1)
    await target.create_topic("t.copy-positions", 2, cleanup="compact")
    before_step(target, 1, grow)
    async with asyncio.TaskGroup() as tasks, target.consumer("t.copy-positions") as steps:
        following = tasks.create_task(copy(source, target, follow=True))
        await steps.getone()
        await steps.getone()
        following.cancel()
    assert await records(target) == await records(source)


async def test_another_writer_stops_the_copy(source: Log, target: Log) -> None:
    await fill(source, 9)
    before_step(target, 2, lambda: fill(target, 1))
    with pytest.raises(CopyRefused, match="t/0 has records that were not copied"):
        await copy(source, target)
    assert await target.end_offsets("t") == {0: 4, 1: 0}


async def test_a_topic_in_use_is_left_alone(source: Log, target: Log) -> None:
    await target.create_topic("t")
    await fill(target, 1)
    before = await target.list_topics()
    with pytest.raises(CopyRefused, match="not copied"):
        await copy(source, target)
    assert await target.list_topics() == before
    with pytest.raises(CopyRefused, match="the same topic"):
        await copy(source, source)


async def test_a_new_source_needs_a_new_target(source: Log, target: Log, tmp_path: Path) -> None:
    await fill(source, 2)
    await copy(source, target)
    await source.delete_topic("t")
    async with quorumlog.open_async(tmp_path / "other") as other:
        for log in (source, other):
            await log.create_topic("t", 2)
            await fill(log, 5)
            with pytest.raises(CopyRefused, match="a copy of another topic"):
                await copy(log, target)
    await target.delete_topic("t")
    await copy(source, target)
    assert await records(target) == await records(source)


@pytest.mark.parametrize("value", [None, b"\xff", b"[]", b'{"origin": "", "positions": [1]}'])
async def test_foreign_positions_are_refused(source: Log, target: Log, value: bytes | None) -> None:
    await copy(source, target)
    async with target.producer() as producer:
        await producer.send("t.copy-positions", value, b"1/0", partition=0)
    with pytest.raises(CopyRefused, match="checkpoints, but holds other data"):
        await copy(source, target)
