"""Backups: what is in them, what a later one adds, and what a cluster that begins with one goes on with."""

from __future__ import annotations

import shutil
from collections.abc import Awaitable, Callable
from pathlib import Path

import pytest

import quorumlog
from quorumlog.backup import maker as maker_module
from quorumlog.backup.catalogue import all_backups, find_backup
from quorumlog.backup.checker import check
from quorumlog.backup.cluster_reader import ClusterReader
from quorumlog.backup.directory_reader import read_directory
from quorumlog.backup.index import Backup, BackupError
from quorumlog.backup.maker import BackupMaker
from quorumlog.backup.restorer import (
    RESTORE_INDEX_GAP,
    fork,
    restore,
    restored_state,
)
from quorumlog.backup.target import DirectoryTarget, open_target
from quorumlog.backup.topic_restorer import TopicRestorer
from quorumlog.client import AsyncClient, DirectoryRefused, InvalidRequest, ProducerRecord
from quorumlog.embedded import AsyncEmbeddedLog
from quorumlog.node.machine.archive.archives import Archives
from quorumlog.node.machine.part import STAMP_BITS
from quorumlog.node.machine.settings import Settings
from quorumlog.proto.entry_pb2 import LOG_REPLAY_BYTES, LOG_RETENTION_AGE_MS, StateSnapshot
from tests.support.backups import back_up, content, fill, log, silent, target
from tests.support.commands import machine_on_log
from tests.support.embedded.cleaning import group_of, passes
from tests.support.embedded.clock import clock
from tests.support.machine.operations import rise
from tests.support.waiting import until

__all__ = ["clock", "log", "target"]


@pytest.mark.slow
async def test_a_new_cluster_goes_on_where_the_backup_was(
    log: AsyncEmbeddedLog, target: DirectoryTarget, tmp_path: Path
) -> None:
    await fill(log, "orders", 50)
    await log.create_topic("empty", 3, retention="7d")
    async with log.consumer("orders", group="shop") as consumer:
        seen = {each[1:3] for each in [await consumer.getone() for _ in range(20)]}
    await log.trim_topic("orders", 5, partition=1)
    before = await content(log)
    backup = await back_up(log, target)
    await fill(log, "orders", 9)
    await fill(log, "late", 3)
    restore(backup, target, tmp_path / "copy", "n1", "quorumlog", silent)
    async with quorumlog.open_async(tmp_path / "copy") as copy:
        assert await content(copy) == before
        assert {topic.name for topic in await copy.list_topics()} == {"orders", "empty"}
        assert (await copy.describe_topic("empty")).retention_ms == 7 * 86_400_000
        async with copy.consumer("orders", group="shop", end=None) as consumer:
            assert (await consumer.getone())[1:3] not in seen
        late = await copy.create_topic("late")
        assert late.topic_id > (await log.describe_topic("late")).topic_id  # it is another topic
        async with copy.producer() as producer:
            added = await producer.send("orders", b"new", partition=0)
        assert added.offset == 25
        groups = await copy.describe_group("shop")
        assert all(each.granted_at >> STAMP_BITS > RESTORE_INDEX_GAP for each in groups.partitions)
    async with quorumlog.open_async(tmp_path / "copy") as copy:  # and once more, from its own files
        assert len(await content(copy)) == len(before) + 1


@pytest.mark.slow
async def test_the_next_backup_adds_what_came_since(log: AsyncEmbeddedLog, target: DirectoryTarget) -> None:
    await fill(log, "orders", 30)
    await fill(log, "quiet", 5)
    first = await back_up(log, target)
    assert (await back_up(log, target)).files[1:] == first.files[1:]
    await fill(log, "orders", 10)
    later = await back_up(log, target)
    quiet = {topic.name: topic.files for topic in first.topics}["quiet"]
    assert {topic.name: topic.files for topic in later.topics}["quiet"] == quiet
    assert [all_backups(target)[number].id for number in (0, -1)] == [first.id, later.id]
    directory, data, cluster = fork(str(target._path))
    with directory:
        async with quorumlog.open_async(data, cluster=cluster) as copy:
            assert await content(copy) == await content(log)


async def test_an_interrupted_backup_is_none_and_the_next_one_goes_on(
    log: AsyncEmbeddedLog, target: DirectoryTarget, monkeypatch: pytest.MonkeyPatch
) -> None:
    await fill(log, "a", 10)
    await fill(log, "b", 10)
    seen: list[str] = []

    def interrupted(done: int, topic: str) -> None:
        seen.append(topic)
        if topic == "b":
            raise KeyboardInterrupt

    with pytest.raises(KeyboardInterrupt):
        await BackupMaker(ClusterReader(log), target, 0, interrupted).make()
    assert all_backups(target) == []
    with pytest.raises(BackupError, match="no backup found"):
        fork(str(target._path))
    seen.clear()
    made = await BackupMaker(ClusterReader(log), target, 0, lambda _, topic: seen.append(topic)).make()
    assert set(seen) == {"b"}
    assert target.names("unfinished") == []
    check(made, target, silent)


async def test_damage_and_loss_are_found(
    log: AsyncEmbeddedLog, target: DirectoryTarget, tmp_path: Path
) -> None:
    await fill(log, "orders", 10)
    backup = await back_up(log, target)
    path = tmp_path / "backups" / backup.files[1].name
    good = path.read_bytes()
    path.write_bytes(good[:50] + bytes([good[50] ^ 1]) + good[51:])
    with pytest.raises(BackupError, match="is corrupt"):
        check(backup, target, silent)
    with pytest.raises(BackupError, match="is corrupt"):
        restore(backup, target, tmp_path / "copy", "n1", "quorumlog", silent)
    with pytest.raises(DirectoryRefused, match="node-id: missing"):
        quorumlog.open(tmp_path / "copy")
    with pytest.raises(BackupError, match="is corrupt"):
        await TopicRestorer(log, silent).restore(backup, target, "orders", "again", resumes=False)
    assert len(await log.list_topics()) == 1
    path.unlink()
    with pytest.raises(BackupError, match="is missing"):
        check(backup, target, silent)
    path.write_bytes(good)
    restore(backup, target, tmp_path / "copy", "n1", "quorumlog", silent)  # it goes on with what is there
    with pytest.raises(BackupError, match="is not empty"):
        restore(backup, target, tmp_path / "copy", "n1", "quorumlog", silent)


async def test_what_the_old_cluster_gives_out_later_is_never_given_out_again(
    log: AsyncEmbeddedLog, target: DirectoryTarget
) -> None:
    await fill(log, "orders", 3)
    async with log.outbox("bank") as outbox:
        await outbox.send("orders", b"x", mark=1)
    await fill(log, "gone", 1)
    await log.redact("orders", 0, 0)
    await log.delete_topic("gone")
    backup = await back_up(log, target)
    content = target.read(backup.state.name)
    before, after = StateSnapshot.FromString(content), restored_state(backup, content)
    assert after.raft_index == before.raft_index + RESTORE_INDEX_GAP
    assert after.membership == b""
    assert not before.birth_id.startswith(after.birth_id)
    assert before.redactions
    assert before.deleted_before
    assert (list(after.redactions), after.deleted_before) == ([], 0)  # its log has nothing that must go


async def test_an_opened_backup_acknowledges_no_write(log: AsyncEmbeddedLog, target: DirectoryTarget) -> None:
    """It would be lost with the copy."""
    await fill(log, "orders", 10)
    await back_up(log, target)
    with quorumlog.open(f"backup:{target._path}") as copy:
        with pytest.raises(InvalidRequest, match="read-only"):
            copy.delete_topic("orders")
        with pytest.raises(InvalidRequest, match="read-only"), copy.producer() as producer:
            producer.send("orders", b"late")
        with pytest.raises(InvalidRequest, match="read-only"), copy.transaction() as transaction:
            transaction.send("orders", b"late")
        with pytest.raises(InvalidRequest, match="read-only"), copy.consumer("orders", group="g") as member:
            member.getone()
        assert copy.describe_topic("orders").records == 10


async def test_a_backup_is_opened_like_a_log(log: AsyncEmbeddedLog, target: DirectoryTarget) -> None:
    await fill(log, "orders", 10)
    await back_up(log, target)
    place = f"backup:{target._path}"
    with quorumlog.open(place) as copy:
        assert copy.describe_topic("orders").records == 10
        path = copy.path
    assert not path.exists()
    with quorumlog.open(place) as copy:
        assert copy.describe_topic("orders").records == 10
    with pytest.raises(DirectoryRefused, match="no backup found"):
        quorumlog.open(f"{place}@yesterday")


def test_other_content_is_no_backup(tmp_path: Path) -> None:
    target = open_target(str(tmp_path))
    for text, problem in (
        ("{}", "not a valid backup"),
        ('{"format": 4}', "newer"),
        ("nonsense", "not a valid backup"),
    ):
        target.write("backups/20260101T000000000Z.json", text.encode())
        with pytest.raises(BackupError, match=problem):
            find_backup(target, "")
    with pytest.raises(BackupError, match="expected s3://BUCKET"):
        open_target("s3:///x")


class Disturbed(ClusterReader):
    """Something happens to the topics after the first reading."""

    def __init__(self, log: AsyncClient, disturb: Callable[[], Awaitable[object]]) -> None:
        super().__init__(log)
        self._disturb = disturb
        self.readings = 0

    async def state(self) -> tuple[str, StateSnapshot]:
        self.readings += 1
        if self.readings == 2:
            await self._disturb()
        return await super().state()


async def test_a_topic_that_is_thinned_while_it_is_read_is_read_again(
    log: AsyncEmbeddedLog, target: DirectoryTarget
) -> None:
    """Else a record might be missing since a later one has its key, and that one is not in the backup."""
    await fill(log, "orders", 10)
    await fill(log, "gone", 10)

    async def disturb() -> None:
        await log.redact("orders", 0, 3)
        await log.delete_topic("gone")

    reader = Disturbed(log, disturb)
    made = await BackupMaker(reader, target, 0, silent).make()
    assert (reader.readings, [topic.name for topic in made.topics]) == (4, ["orders"])
    async with quorumlog.open_async(f"backup:{target._path}") as copy:
        assert await content(copy) == await content(log)


async def test_a_later_backup_does_not_bring_redacted_records_back(
    log: AsyncEmbeddedLog, target: DirectoryTarget
) -> None:
    await fill(log, "orders", 10)
    await back_up(log, target)
    await log.redact("orders", 0, 3)
    await back_up(log, target)
    async with quorumlog.open_async(f"backup:{target._path}") as copy:
        assert ("orders", 0, 3) not in await content(copy)


async def test_an_old_backup_keeps_what_its_topics_would_let_go(
    log: AsyncEmbeddedLog, tmp_path: Path
) -> None:
    target = DirectoryTarget(tmp_path / "at@home")
    await log.create_topic("orders", 2, retention="7d", retention_records=100)
    await fill(log, "orders", 10)
    backup = await back_up(log, target)
    for place in (f"backup:{target._path}", f"backup:{target._path}@{backup.id}"):
        async with quorumlog.open_async(place) as copy:
            topic = await copy.describe_topic("orders")
            assert (topic.retention_ms, topic.retention_records, topic.records) == (0, 100, 10)


@pytest.mark.slow
@pytest.mark.parametrize("source", ["cluster", "node"])
async def test_keep_all_also_lifts_the_age_limit_of_the_log(log, target, tmp_path, clock, source):
    await fill(log, "orders", 10)
    await log.set_setting("log.replay_bytes", "2GiB")
    if source == "cluster":
        await log.set_setting("log.retention_age", "1h")
    settings = {"log.retention_age": "1h"} if source == "node" else {}
    backup = await back_up(log, target)
    before = await content(log)
    await log.close()
    clock.ahead_ms = 2 * 3_600_000
    restore(backup, target, tmp_path / "copy", "n1", "quorumlog", silent, keeps_all=True)
    async with quorumlog.open_async(tmp_path / "copy", settings=settings) as copy:
        await copy.create_topic("later")  # the log's time moves only with an entry
        await until(lambda: group_of(copy).consensus.retention_time_ms)
        await passes(copy)
        assert await content(copy) == before
        limits = group_of(copy).machine.log_limits
        assert list(limits.items()) == [(LOG_RETENTION_AGE_MS, 0), (LOG_REPLAY_BYTES, 2 * 1024**3)]

        async def is_expired():
            return not (await copy.describe_topic("orders")).records

        await copy.set_setting("log.retention_age", "default" if source == "node" else "1h")
        await until(is_expired)


async def test_another_attempt_trusts_no_file_of_an_earlier_one(
    log: AsyncEmbeddedLog, target: DirectoryTarget, tmp_path: Path
) -> None:
    """After a power cut a file may have its name, and no bytes."""
    await fill(log, "orders", 10)
    backup = await back_up(log, target)
    files = tmp_path / "copy" / "group-0" / "archive"
    files.mkdir(parents=True)
    (tmp_path / "copy" / ".restoring" / "group-0").mkdir(parents=True)
    (files.parent / "term").touch()
    (files / Path(backup.files[1].name).name).touch()
    (files / "1.state").touch()  # of another backup
    restore(backup, target, tmp_path / "copy", "n1", "quorumlog", silent)
    assert not (tmp_path / "copy" / "group-0" / "archive" / "1.state").exists()
    async with quorumlog.open_async(tmp_path / "copy") as copy:
        assert await content(copy) == await content(log)


async def test_a_restore_stays_within_its_directory(
    log: AsyncEmbeddedLog, target: DirectoryTarget, tmp_path: Path
) -> None:
    """A mount point can be neither removed nor replaced, and a new volume has lost+found."""
    await fill(log, "orders", 10)
    backup, volume = await back_up(log, target), tmp_path / "mnt" / "volume"
    (volume / "lost+found").mkdir(parents=True)
    before = volume.stat().st_ino, volume.parent.stat().st_mtime_ns
    restore(backup, target, volume, "n1", "quorumlog", silent)
    assert (volume.stat().st_ino, volume.parent.stat().st_mtime_ns) == before
    assert {each.name for each in volume.iterdir()} == {"lost+found", "group-0", "node-id"}
    async with quorumlog.open_async(volume) as copy:
        assert await content(copy) == await content(log)
    (volume / "node-id").unlink()
    with pytest.raises(BackupError, match="is not empty"):
        restore(backup, target, volume, "n1", "quorumlog", silent)


async def test_a_table_s_file_is_of_one_cluster(
    log: AsyncEmbeddedLog, target: DirectoryTarget, tmp_path: Path
) -> None:
    """After a restore the same offsets may have other records."""
    await log.create_topic("users")
    async with log.table("users", store=tmp_path / "users.db") as table:
        await table.put(b"ada", b"1")
        backup = await back_up(log, target)
        await table.put(b"lost", b"1")
        assert await table.get(b"lost", consistency="session") == b"1"
    restore(backup, target, tmp_path / "new", "n1", backup.cluster, lambda done, topic: None)
    async with quorumlog.open_async(tmp_path / "new") as copy:
        async with copy.producer() as producer:
            await producer.send_many("users", [b"other"] * 3)
        async with copy.table("users", store=tmp_path / "users.db") as table:
            assert await table.get(b"lost", consistency="session") is None
            assert await table.get(b"ada") == b"1"


async def test_a_directory_without_a_node_is_backed_up_and_left_as_it_is(
    log: AsyncEmbeddedLog, target: DirectoryTarget, tmp_path: Path
) -> None:
    await fill(log, "orders", 50)
    await log.create_topic("users", cleanup="compact")
    before = await content(log)
    with pytest.raises(BackupError, match="the directory is in use"), read_directory(log.path):
        pass
    await back_up(log, target)
    await fill(log, "orders", 10)
    before = await content(log)
    await log.close()
    files = {path: path.read_bytes() for path in log.path.rglob("*") if path.is_file()}
    with read_directory(log.path) as stopped:
        backup = await BackupMaker(stopped, target, 0, silent).make()
    assert {path: path.read_bytes() for path in log.path.rglob("*") if path.is_file()} == files
    assert [path.name for path in log.path.parent.iterdir() if path.name.startswith(".")] == []
    assert [topic.name for topic in backup.topics] == ["orders", "users"]
    async with quorumlog.open_async(f"backup:{tmp_path / 'backups'}") as copy:
        assert await content(copy) == before


async def test_a_topic_comes_back_into_a_running_cluster(
    log: AsyncEmbeddedLog, target: DirectoryTarget, tmp_path: Path
) -> None:
    await fill(log, "orders", 50)
    await log.alter_topic("orders", retention="7d")
    await log.trim_topic("orders", 5, partition=1)
    before = await content(log)
    backup = await back_up(log, target)
    restorer = TopicRestorer(log, silent)
    with pytest.raises(BackupError, match="has no topic 'order'; it has orders"):
        await restorer.restore(backup, target, "order", "order", resumes=False)
    with pytest.raises(BackupError, match="topic orders already exists: choose another name"):
        await restorer.restore(backup, target, "orders", "orders", resumes=False)
    await log.delete_topic("orders")
    assert await restorer.restore(backup, target, "orders", "again", resumes=False) == 45
    there = {place: each for place, each in (await content(log)).items() if place[0] == "again"}
    # Its offsets begin at 0, and each record was appended again.
    assert sorted(there) == [
        ("again", number, offset) for number in (0, 1) for offset in range(25 - 5 * number)
    ]
    said = [each[:4] for _, each in sorted(before.items())]
    assert [each[:4] for _, each in sorted(there.items())] == said
    assert (await log.describe_topic("again")).retention_ms == 7 * 86_400_000


async def test_an_interrupted_restore_of_a_topic_goes_on(
    log: AsyncEmbeddedLog, target: DirectoryTarget
) -> None:
    await fill(log, "orders", 50)
    backup = await back_up(log, target)
    restorer = TopicRestorer(log, silent)
    await log.create_topic("again", 2)
    async with log.producer() as producer:  # as far as an earlier attempt came
        for (_, number, offset), each in sorted((await content(log)).items()):
            if offset < 15 - 5 * number:
                record = ProducerRecord(each[1], each[0], each[2], number, each[3])
                await producer.send_records("again", [record])
    assert await restorer.restore(backup, target, "orders", "again", resumes=True) == 50
    before = {place[1:]: each[:3] for place, each in (await content(log)).items() if place[0] == "orders"}
    after = {place[1:]: each[:3] for place, each in (await content(log)).items() if place[0] == "again"}
    assert after == before
    await fill(log, "again", 2)
    with pytest.raises(BackupError, match=r"again/\d has records that do not match"):
        await restorer.restore(backup, target, "orders", "again", resumes=True)
    await log.create_topic("narrow")
    with pytest.raises(BackupError, match="narrow has 1 partitions, but the backup has 2"):
        await restorer.restore(backup, target, "orders", "narrow", resumes=True)


async def test_a_restored_topic_keeps_its_records_across_regrouped_batches(
    log: AsyncEmbeddedLog, target: DirectoryTarget
) -> None:
    await log.create_topic("orders", 2)
    records = [
        ProducerRecord(
            None if n % 5 == 0 else bytes(n % 3 * 30_000),
            None if n % 4 == 0 else b"k" * (n % 3),
            [("n", b"%d" % n), ("n", b"")] if n % 7 == 0 else [],
            n % 2,
            1_000 - n,
        )
        for n in range(300)
    ]
    async with log.producer(max_batch_size=400_000) as producer:
        await producer.send_records("orders", records)
    backup = await back_up(log, target)
    assert await TopicRestorer(log, silent).restore(backup, target, "orders", "again", resumes=False) == 300
    found = await content(log)
    before, after = (
        {at[1:]: each[:4] for at, each in found.items() if at[0] == name} for name in ("orders", "again")
    )
    assert after == before


async def test_what_was_trimmed_does_not_come_back(log: AsyncEmbeddedLog, target: DirectoryTarget) -> None:
    """A batch is read as a whole, but a topic may begin within one."""
    await log.create_topic("orders", max_record_bytes=0)
    async with log.producer() as producer:
        await producer.send_many("orders", [b"%d" % number for number in range(10)])
    await log.trim_topic("orders", 8)
    await log.alter_topic("orders", max_record_bytes=0)
    backup = await back_up(log, target)
    assert await TopicRestorer(log, silent).restore(backup, target, "orders", "again", resumes=False) == 2
    assert [each[1] for place, each in sorted((await content(log)).items()) if place[0] == "again"] == [
        b"8",
        b"9",
    ]


async def test_a_limit_on_records_that_came_later_does_not_hold_up_a_restore(
    log: AsyncEmbeddedLog, target: DirectoryTarget
) -> None:
    await log.create_topic("orders")
    async with log.producer() as producer:
        await producer.send("orders", bytes(500))
    await log.alter_topic("orders", max_record_bytes=100)
    backup = await back_up(log, target)
    assert await TopicRestorer(log, silent).restore(backup, target, "orders", "again", resumes=False) == 1
    assert (await log.describe_topic("again")).max_record_bytes == 100


async def test_no_backup_builds_on_one_of_a_stopped_directory(
    log: AsyncEmbeddedLog, target: DirectoryTarget, monkeypatch: pytest.MonkeyPatch
) -> None:
    """The end of that node's log may never have been the cluster's."""
    monkeypatch.setattr(maker_module, "SMALL_BYTES", 0)
    await fill(log, "orders", 20)
    first = await back_up(log, target)
    await log.close()
    with read_directory(log.path) as stopped:
        second = await BackupMaker(stopped, target, 0, silent).make()
    assert not second.is_agreed
    target.delete(f"backups/{first.id}.json")
    assert Backup.from_json(second.to_json()) == second
    async with quorumlog.open_async(log.path) as again:
        await fill(again, "orders", 10)
        third = await back_up(again, target)
    assert len(first.topics[0].files) == len(second.topics[0].files) == 1
    assert len(third.topics[0].files) == 1, "it has read all records again"


async def test_a_file_that_verify_found_corrupt_is_not_reused(log, target, tmp_path):
    for name in "abc":
        await fill(log, name, 5)
    first = await back_up(log, target)
    for topic in first.topics:
        path = tmp_path / "backups" / topic.files[0].name
        path.write_bytes(path.read_bytes()[::-1])
    with pytest.raises(BackupError):
        check(first, target, silent)
    check(await back_up(log, target), target, silent)
    assert not target.names("suspect")


async def test_a_backup_after_a_rollback_reuses_no_discarded_record(target, tmp_path):
    async with quorumlog.open_async(tmp_path / "log") as log:
        await fill(log, "orders", 4)
    shutil.copytree(tmp_path / "log", tmp_path / "snapshot")
    async with quorumlog.open_async(tmp_path / "log") as log:
        await fill(log, "orders", 4)
        await back_up(log, target)
    async with quorumlog.open_async(tmp_path / "snapshot") as log:
        await fill(log, "orders", 4)
        await fill(log, "other", 9)
        expected, backup = await content(log), await back_up(log, target)
    restore(backup, target, tmp_path / "restored", "n1", "quorumlog", silent)
    async with quorumlog.open_async(tmp_path / "restored") as restored:
        assert await content(restored) == expected


@pytest.mark.parametrize("level", [1, 2, 3, 4, 5])
async def test_a_restore_raises_the_feature_level_as_an_upgrade_does(log, target, tmp_path, level):
    backup = await back_up(log, target)
    await log.close()
    with machine_on_log(tmp_path / "upgraded") as upgraded:
        upgraded.entry(rise(level), level=level)
        state = restored_state(backup, upgraded.machine.snapshot())
        upgraded.one(rise(state.feature_level))
        assert {each.limit: each.value for each in state.log_limits} == upgraded.machine.log_limits
        with_hooks = [type(part) for part in upgraded.machine.parts if "raise_level" in vars(type(part))]
    # That of Archives only outdates key indexes, and a restored directory has none.
    assert {*with_hooks} == {Settings, Archives}, "the restore must repeat what each part does at an upgrade"
