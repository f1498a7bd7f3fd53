"""Topics that keep only the newest record of each key: what stays, for every reader."""

from __future__ import annotations

import asyncio
from collections.abc import AsyncIterator, Callable
from pathlib import Path

import pytest

import quorumlog
from quorumlog.client import AsyncClient, DeletesMissed, InvalidRequest
from quorumlog.node import verify
from quorumlog.node.cleaner import cleaner, planner, rewrite_process
from quorumlog.node.cleaner.rewrite_process import run_rewrites
from quorumlog.node.machine.machine import LogMachine
from quorumlog.node.service.group.queue import control
from quorumlog.storage.archive.request import RewriteFailed, RewriteRequest
from quorumlog.storage.errors import Corrupt
from tests.support.local_node import LocalNode
from tests.support.node.compaction import Sent, read, send
from tests.support.node.fixtures import StartNode
from tests.support.waiting import until


@pytest.fixture
def eager(monkeypatch: pytest.MonkeyPatch) -> None:
    """Everything is worth a compaction."""
    monkeypatch.setattr(cleaner, "PAUSE_S", 0.02)
    monkeypatch.setattr(planner, "COMPACT_BYTES", 1)


@pytest.fixture
async def node(start_node: StartNode, eager: None) -> LocalNode:
    return await start_node(log__segment_entries="7")


@pytest.fixture
async def client(node: LocalNode) -> AsyncIterator[AsyncClient]:
    async with AsyncClient(node.address) as client:
        yield client


def still_there(sent: Sent, compacted: int) -> dict[int, tuple[bytes | None, bytes | None]]:
    """Return the records that must be left of a partition whose first `compacted` offsets were compacted."""
    newest = {key: offset for offset, (key, _) in enumerate(sent[:compacted])}
    return {
        offset: each
        for offset, each in enumerate(sent)
        if offset >= compacted or each[0] is None or newest[each[0]] == offset
    }


def archived_end(node: LocalNode, partition: int) -> int:
    (topic_id,) = node.engine.machine.archives.topics or (0,)  # type: ignore[attr-defined]
    return node.engine.log.archive.end(topic_id, partition)


@pytest.mark.slow
@pytest.mark.parametrize("seed", range(3))
async def test_the_newest_record_of_each_key_stays(node: LocalNode, client: AsyncClient, seed: int) -> None:
    await client.create_topic("users", 2, cleanup="compact")
    sent = await send(client, 120, 5, seed)
    archive = node.engine.log.archive
    await until(lambda: bool(archive.topics))
    more = await send(client, 60, 9, seed + 100)
    for partition in range(2):
        sent[partition] += more[partition]
    (first,) = archive.topics.values()
    await until(lambda: next(iter(archive.topics.values())).next_base > first.next_base)
    node.node._parts.services.leader_tasks.stop()
    for partition in range(2):
        end = archived_end(node, partition)
        assert 0 < end <= len(sent[partition])
        assert await read(client, partition) == still_there(sent[partition], end)


@pytest.mark.slow
async def test_what_the_cleaner_does_is_counted(
    node: LocalNode, client: AsyncClient, monkeypatch: pytest.MonkeyPatch
) -> None:
    stats, archive = node.node._parts.services.cleaner.stats, node.engine.log.archive
    works = rewrite_process.run_rewrites

    async def fail(_log, orders, _rate):
        return [RewriteFailed("no room")] * len(orders)

    monkeypatch.setattr(rewrite_process, "run_rewrites", fail)
    await client.create_topic("users", 2, cleanup="compact")
    await send(client, 60, 5, seed=1)
    await until(lambda: stats.failures > 0)
    assert (stats.read_bytes, stats.written_bytes) == (0, 0)
    assert stats.waiting_bytes > 0
    assert stats.last_pass_ms > 0, "one topic holds up no other one"
    monkeypatch.setattr(rewrite_process, "run_rewrites", works)
    await until(lambda: stats.waiting_bytes == 0)
    assert stats.read_bytes > 0
    assert stats.written_bytes >= sum(sum(topic.sizes) for topic in archive.topics.values()) > 0


async def test_the_process_names_a_damaged_source(node: LocalNode) -> None:
    (damage,) = await run_rewrites(node.engine.log, [RewriteRequest(1, 0, (7,), (), 2, ((0, 1),))], 1 << 30)
    assert isinstance(damage, Corrupt)
    assert (damage.file, damage.reason) == (f"{7:020}.data", "the file is missing")


@pytest.mark.slow
async def test_deletions_go_in_the_end_and_no_table_misses_one(node: LocalNode, client: AsyncClient) -> None:
    await client.create_topic("users", 1, cleanup="compact", delete_retention="0s")
    async with client.producer() as producer, client.table("users") as table:
        await producer.send("users", b"1", key=b"ada")
        await producer.send("users", None, key=b"ada")
        machine: LogMachine = node.engine.machine  # type: ignore[assignment]

        def is_gone() -> bool:
            return any(any(topic.deletes_gone) for topic in machine.archives.topics.values())

        async with asyncio.timeout(20):
            while not is_gone():
                await producer.send("users", b"x", key=b"other")
        assert await table.get(b"ada") is None
        late = client.consumer("users", strict=True)
        async with late:
            await late.seek("users", 0, 1)  # as if it had read the value before
            with pytest.raises(DeletesMissed, match="removed before they were read"):
                await late.getone()
    assert b"ada" not in {key for key, _ in (await read(client, 0)).values()}


@pytest.mark.slow
async def test_the_end_of_a_topic_may_be_a_gap(node: LocalNode, client: AsyncClient) -> None:
    """Every reader reaches the end."""
    await client.create_topic("users", 1, cleanup="compact", delete_retention="0s")
    await client.create_topic("other")
    async with client.producer() as producer:
        await producer.send("users", b"1", key=b"ada")
        last = await producer.send("users", None, key=b"ada")
        machine: LogMachine = node.engine.machine  # type: ignore[assignment]

        async def others(is_done: Callable[[], bool]) -> None:
            async with asyncio.timeout(20):
                while not is_done():
                    await producer.send("other", b"x")

        await others(lambda: any(any(topic.deletes_gone) for topic in machine.archives.topics.values()))
        assert await read(client, 0) == {}
        async with client.table("users") as table:
            assert await table.get(b"ada", consistency="linearizable") is None
        assert await client.end_offsets("users") == {0: last.offset + 1}
        (measured,) = await client.measure_topic("users")
        assert measured.last_append_time_ms == 0
        assert await client.offsets_for_time("users", 0) == {0: last.offset + 1}
        async with client.consumer("users") as consumer:
            pending = asyncio.ensure_future(consumer.getone())
            await producer.send("users", b"2", key=b"ada")
            assert (await pending).offset == last.offset + 1


@pytest.mark.slow
async def test_a_compaction_is_undone(node: LocalNode, client: AsyncClient) -> None:
    await client.create_topic("users", 2, cleanup="compact")
    sent = await send(client, 120, 5, 1)
    await until(lambda: bool(node.engine.log.archive.topics))
    described = await client.describe_topic("users")
    assert described.archived is not None
    assert described.archived.may_be_undone
    assert sum(each.dead_bytes for each in await client.measure_topic("users")) > 0
    again = await client.undo_compaction("users")
    assert sum(each.dead_bytes for each in await client.measure_topic("users")) == 0
    assert (again.cleanup, again.archived) == ("delete", None)
    for partition in range(2):
        assert await read(client, partition) == dict(enumerate(sent[partition]))
    with pytest.raises(InvalidRequest, match="no compaction to undo"):
        await client.undo_compaction("users")


async def test_more_partitions_of_a_compacted_topic_must_be_forced(client: AsyncClient) -> None:
    await client.create_topic("users", 2, cleanup="compact")
    with pytest.raises(InvalidRequest, match="adding partitions moves keys"):
        await client.add_partitions("users", 3)
    assert len((await client.add_partitions("users", 3, force=True)).partitions) == 3


async def test_a_redacted_record_is_served_no_more(node: LocalNode, client: AsyncClient) -> None:
    await client.create_topic("mail", 1)
    async with client.producer() as producer:
        await producer.send_many("mail", [b"%d" % number for number in range(10)])
        await client.redact("mail", 0, 4)
        await client.redact("mail", 0, 5)
        async with client.consumer("mail", end="latest") as consumer:
            assert [each.offset async for each in consumer] == [0, 1, 2, 3, 6, 7, 8, 9]
        await producer.send("mail", b"alone")
        await client.redact("mail", 0, 10)
        async with client.consumer("mail", start=10, end="latest") as consumer:
            assert [each.offset async for each in consumer] == []
    with pytest.raises(InvalidRequest, match="expected 0 to 10, got"):
        await client.redact("mail", 0, 11)


async def test_redacting_takes_the_older_values_of_a_key(node: LocalNode, client: AsyncClient) -> None:
    await client.create_topic("users", 1, cleanup="compact", min_compaction_lag="1h")
    async with client.producer() as producer:
        for value, key in ((b"1", b"ada"), (b"2", b"alan"), (b"3", b"ada"), (b"4", b"ada"), (b"5", b"alan")):
            await producer.send("users", value, key=key)
    await client.redact("users", 0, 2)
    assert sorted(await read(client, 0)) == [1, 3, 4]


@pytest.mark.slow
async def test_redacted_bytes_leave_the_disk(start_node: StartNode, eager: None) -> None:
    """The log moves on behind them, and what is in use moves to the archive."""
    node = await start_node(log__segment_entries="7")
    secret = b"a secret of some length"
    async with AsyncClient(node.address) as client, client.producer() as producer:
        await client.create_topic("mail", 1)
        await client.create_topic("other", 1)
        for number in range(9):
            await producer.send("mail", secret if number == 4 else b"%d" % number)
            await producer.send("other", b"x")
        await client.redact("mail", 0, 4)
        machine: LogMachine = node.engine.machine  # type: ignore[assignment]
        archives = machine.archives.topics
        await until(lambda: len(archives) == 2 and any(each.redacted_through for each in archives.values()))
        for path in node.engine.log.archive.directory.path.iterdir():
            assert secret not in path.read_bytes()
        async with client.consumer("mail", "other", end="latest") as consumer:
            assert len([each async for each in consumer]) == 17


@pytest.mark.slow
async def test_archive_files_are_verified(
    tmp_path: Path, eager: None, capsys: pytest.CaptureFixture[str]
) -> None:
    """With the other files of a data directory, when the node does not run."""
    archive = tmp_path / "log" / "group-0" / "archive"
    async with quorumlog.open_async(tmp_path / "log", settings={"log.segment_entries": 7}) as log:
        await log.create_topic("users", 2, cleanup="compact")
        await send(log, 60, keys=5, seed=1)
        await until(lambda: archive.exists() and bool([*archive.glob("*.data")]))
        while (await log.describe_topic("users")).archived is None:
            await send(log, 1, keys=1, seed=1)
    assert verify.main([str(tmp_path / "log")]) == 0
    assert " archive files\n" in capsys.readouterr().out
    path = min(archive.glob("*.data"))
    path.write_bytes(path.read_bytes()[:-1] + b"?")
    assert verify.main([str(tmp_path / "log")]) == 1
    assert f"DAMAGED: {path.name}" in capsys.readouterr().out
    path.unlink()
    assert verify.main([str(tmp_path / "log")]) == 1
    assert f"DAMAGED: {path.name}, position 0: the file is missing" in capsys.readouterr().out


@pytest.mark.slow
async def test_what_is_redacted_does_not_come_back_when_a_compaction_is_undone(
    node: LocalNode, client: AsyncClient
) -> None:
    await client.create_topic("users", 1, cleanup="compact")
    async with client.producer() as producer:
        for number in range(30):
            await producer.send("users", b"%d" % number, key=b"ada" if number < 20 else b"bob")
    machine: LogMachine = node.engine.machine  # type: ignore[assignment]
    await until(lambda: any(topic.before is not None for topic in machine.archives.topics.values()))
    node.node._parts.services.leader_tasks.stop()
    await client.redact("users", 0, 19)
    with pytest.raises(InvalidRequest, match="no compaction to undo"):
        await client.undo_compaction("users")
    assert b"ada" not in {key for key, _ in (await read(client, 0)).values()}


@pytest.mark.slow
async def test_young_records_are_moved_and_not_compacted(start_node: StartNode, eager: None) -> None:
    """Another topic's redaction empties the log up to there."""
    node = await start_node(log__segment_entries="7")
    async with AsyncClient(node.address) as client, client.producer() as producer:
        await client.create_topic("users", 1, cleanup="compact", min_compaction_lag="7d")
        await client.create_topic("mail", 1)
        for number in range(20):
            await producer.send("users", b"%d" % number, key=b"ada")
        await producer.send("mail", b"secret")
        await client.redact("mail", 0, 0)
        machine: LogMachine = node.engine.machine  # type: ignore[assignment]
        await until(lambda: len(machine.archives.topics) == 2)
        assert sorted(await read(client, 0)) == list(range(20))


@pytest.mark.parametrize("is_there", [True, False])
@pytest.mark.slow
async def test_a_rewrite_that_ends_early_leaves_nothing(
    node: LocalNode, client: AsyncClient, is_there: bool
) -> None:
    """Not even a task that goes on, if the directory has gone."""
    await client.create_topic("users", 2)
    await send(client, 60, keys=5, seed=1)
    log = node.engine.log
    order = RewriteRequest(2, 0, (), log.bases[:-1], log.bases[-1], ((0, 99), (0, 99)))
    rewriting = asyncio.create_task(run_rewrites(log, [order], bytes_per_s=1))
    directory = log.archive.directory.path
    await until(lambda: directory.exists() and bool([*directory.glob("*.tmp")]))
    if not is_there:
        directory.rename(directory.with_name("gone"))
    rewriting.cancel()
    with pytest.raises(asyncio.CancelledError):
        await rewriting
    assert not directory.exists() or [*directory.iterdir()] == []


async def test_rewriting_leaves_disk_space_for_new_records(node: LocalNode, client: AsyncClient) -> None:
    await client.create_topic("users", 2)
    await send(client, 60, keys=5, seed=1)
    log = node.engine.log
    await until(lambda: log.has_offset_index(log.bases[-2]))
    order = RewriteRequest(
        2, 0, (), log.bases[:-1], log.bases[-1], ((0, 99), (0, 99)), keep_free_bytes=1 << 60
    )
    (outcome,) = await run_rewrites(log, [order], 1 << 30)
    assert "of disk space is free" in str(outcome)
    assert [*log.archive.directory.path.iterdir()] == []


@pytest.mark.slow
async def test_a_limit_of_the_whole_log_leaves_the_newest_records(
    start_node: StartNode, monkeypatch: pytest.MonkeyPatch
) -> None:
    """They move before their segments go, however few they are."""
    monkeypatch.setattr(cleaner, "PAUSE_S", 0.02)
    node = await start_node(log__segment_entries="7", log__retention_age="1s")
    async with AsyncClient(node.address) as client:
        await client.create_topic("users", 2, cleanup="compact")
        sent = await send(client, 60, keys=5, seed=1)
        await until(lambda: node.engine.machine.log_start > 14)
        assert await read(client, 0) == dict(enumerate(sent[0]))


@pytest.mark.parametrize("neighbours", [0, 1])
async def test_a_job_that_is_redacted_in_hand_becomes_an_empty_dead_letter(client, neighbours, monkeypatch):
    """That happens if the job fails before the redaction has cancelled it."""
    monkeypatch.setattr(control, "_ATTEMPTS", 0)
    await client.create_topic("jobs")
    await client.create_topic("dead")
    async with client.producer() as producer:
        await producer.send_many("jobs", [b"forget me", *[b"other"] * neighbours])
    async with asyncio.timeout(30), client.queue("jobs", group="q", dead_letters="dead") as queue:
        job = await queue.next_job()
        assert job is not None
        await client.redact("jobs", 0, 0)
        await job.term("no")
        async with client.consumer("dead") as consumer:
            letter = await consumer.getone()
    assert letter.value is None
    assert b"redacted" in dict(letter.headers)["quorumlog-dead-unread"]
