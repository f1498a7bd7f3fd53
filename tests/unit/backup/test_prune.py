"""Pruning deletes old backups and unused files, and never harms a backup that stays or is being made."""

import asyncio
import datetime as dt
import json
import random
import subprocess
import sys
from contextlib import suppress
from dataclasses import replace

import pytest

import quorumlog
from quorumlog.backup import lock, maker
from quorumlog.backup.catalogue import all_backups, backup_ids, index_name
from quorumlog.backup.checker import check
from quorumlog.backup.index import BackupError
from quorumlog.backup.maker import BackupMaker
from quorumlog.backup.pruner import prune
from quorumlog.backup.target import DirectoryTarget
from tests.support.backups import During, back_up, fill, log, silent, target
from tests.support.simulated_disk import PowerCut, SimulatedDisk
from tests.support.waiting import eventually

__all__ = ["log", "target"]


async def daily(log, target, days=(1, 2, 3, 4)):
    """Make a backup of each day, with a topic that they share and one that changes."""
    for day in days:
        await fill(log, "orders", 2)
        await fill(log, "quiet", 2 * (day == 1))
        made = await back_up(log, target)
        dated = replace(made, id=f"202001{day:02}T000000000Z")
        target.delete(index_name(made.id))
        target.write(index_name(dated.id), dated.to_json())


def days_of(ids):
    return [int(each[6:8]) for each in ids]


def everything(target):
    return {str(path.relative_to(target._path)) for path in target._path.rglob("*") if path.is_file()}


@pytest.mark.parametrize(
    ("last", "days", "kept"),
    [(2, None, [3, 4]), (0, 2, [2, 3, 4]), (0, 0, [4]), (3, 1, [2, 3, 4]), (1, 1, [3, 4])],
)
async def test_a_backup_stays_if_either_rule_keeps_it(log, target, last, days, kept):
    await daily(log, target)
    rules = {"keep_last": last, "keep_within": None if days is None else dt.timedelta(days)}
    before = everything(target)
    planned = prune(target, dry_run=True, **rules)
    assert everything(target) == before
    assert prune(target, **rules) == planned
    assert days_of(planned.kept) == days_of(backup_ids(target)) == kept
    backups = all_backups(target)
    assert everything(target) - set(target.names("rotation")) == {
        name for each in backups for name in (index_name(each.id), *(file.name for file in each.files))
    }


@pytest.mark.parametrize("have_ids", [True, False])
async def test_each_cluster_keeps_its_own_backups_until_it_is_retired(log, target, tmp_path, have_ids):
    await daily(log, target, (1, 2))
    async with quorumlog.open_async(tmp_path / "namesake") as namesake:
        await daily(namesake, target, (3, 4))
    for each in () if have_ids else all_backups(target):  # as release 0.1.0 wrote them
        target.write(index_name(each.id), replace(each, birth_id="").to_json())
    pruned = prune(target, keep_last=1)
    assert days_of(pruned.kept) == [2, 4]
    for retire, problem in [(["typo"], "backup ls"), (pruned.clusters, "no backup would remain")]:
        with pytest.raises(BackupError, match=problem):
            prune(target, keep_last=1, retire=retire)
    assert days_of(prune(target, keep_last=1, retire=pruned.clusters[1:]).kept) == [4]
    assert days_of(backup_ids(target)) == [4]


async def test_leftovers_of_killed_backups_go_and_foreign_files_stay(log, target):
    await daily(log, target, (1,))
    for name in ("files/notes.tmp", "backups/notes.json", "locks/notes"):
        target.write(name, b"")
    before = everything(target)
    for name in (
        f"files/{1:020}.data",
        f"files/{2:020}.data.0badf00d.tmp",
        f"files/{3:020}.state.tmp",
        "backups/20200102T000000000Z.json.0badf00d.tmp",
        "unfinished/ab.json",
        "locks/backup-20200102T000000000Z-ab.lock",
        "locks/backup-20200102T000000000Z-ab.time",
    ):
        target.write(name, b"")
    prune(target, keep_last=1)
    assert everything(target) == before


async def test_nothing_is_deleted_in_doubt(log, target):
    with pytest.raises(BackupError, match="no backup found"):
        prune(target, keep_last=1)
    await daily(log, target, (1, 2))
    for rules in ({}, {"keep_last": -1}, {"keep_within": dt.timedelta(-1)}):
        with pytest.raises(BackupError, match="expected keep_last"):
            prune(target, **rules)
    target.delete(all_backups(target)[-1].state.name)
    with pytest.raises(BackupError, match="create a new backup first"):
        prune(target, keep_last=1)
    target.write(index_name("20200103T000000000Z"), b"{")
    with pytest.raises(BackupError, match="nothing was deleted"):
        prune(target, keep_last=1)
    assert days_of(backup_ids(target)) == [1, 2, 3]


async def test_a_prune_yields_to_a_running_backup(log, target):
    async def try_to_prune():
        with pytest.raises(BackupError, match=r"a backup that started at \w+ has locked this backup"):
            prune(target, keep_last=1)

    await fill(log, "orders", 4)
    check(await BackupMaker(During(log, try_to_prune), target, 0, silent).make(), target, silent)


async def test_a_backup_waits_for_a_running_prune(log, target, monkeypatch):
    monkeypatch.setattr(maker, "WAIT_S", 0.05)
    await fill(log, "orders", 4)
    warnings = []
    with lock.Lock(target, "prune"):
        making = asyncio.create_task(
            BackupMaker(During(log, noop), target, 0, silent, warn=warnings.append).make()
        )
        await asyncio.to_thread(eventually, lambda: warnings, "the backup waits")
        assert not target.names("files")
    check(await making, target, silent)


async def noop():
    pass


async def test_a_backup_that_was_taken_for_dead_fails(log, target, monkeypatch):
    async def prune_anyway():
        monkeypatch.setattr(lock, "STALE_S", -1)
        assert prune(target, keep_last=1).files

    await fill(log, "orders", 4)
    with pytest.raises(BackupError, match="lock as stale"):
        await BackupMaker(During(log, prune_anyway), target, 0, silent).make()
    assert backup_ids(target) == []


async def test_a_prune_that_was_taken_for_dead_stops(log, target):
    class Paused(DirectoryTarget):
        def delete(self, name):
            for each in (name, *self.names("locks")):
                super().delete(each)

    await daily(log, target)
    with pytest.raises(BackupError, match="lock as stale"):
        prune(Paused(target._path), keep_last=1)
    assert days_of(backup_ids(target)) == [2, 3, 4]


def test_a_lock_that_is_renewed_does_not_become_stale(target, monkeypatch):
    monkeypatch.setattr(lock, "RENEW_S", 0.01)
    with monkeypatch.context() as long_ago:
        long_ago.setattr(lock, "id_at", lambda at_s: "20200101T000000000Z")
        old = lock.Lock(target, "backup")
    with old:
        eventually(lambda: any(name.endswith(".time") for name in target.names("locks")), "it is renewed")
        assert lock.Lock(target, "prune").find_conflict(lambda kind, began: True)

        class Throttled(DirectoryTarget):
            def read(self, name):
                raise BackupError("SlowDown")

        with pytest.raises(BackupError, match="SlowDown"):
            lock.Lock(Throttled(target._path), "prune").find_conflict(lambda kind, began: True)
        old.check()
    assert not target.names("locks")


async def test_a_power_cut_during_a_prune_leaves_only_whole_backups(log, target):
    await daily(log, target, (1, 2, 3))
    is_done, step = False, 0
    while not is_done:
        disk, dice, step = SimulatedDisk(), random.Random(step), step + 1
        copy = DirectoryTarget(target._path, disk)
        for name in sorted(everything(target)):
            copy.write(name, target.read(name))
        disk.kill_at(step, dice)
        with suppress(PowerCut):
            is_done = bool(prune(copy, keep_last=1))
        for _ in range(5):
            after = DirectoryTarget(target._path, disk.after_power_loss(dice))
            for each in all_backups(after):
                check(each, after, silent)
    assert step > 10


@pytest.mark.slow
async def test_the_command_prunes(log, target):
    def run(*options):
        command = [
            sys.executable,
            "-m",
            "quorumlog.command.main",
            "backup",
            "prune",
            str(target._path),
            *options,
        ]
        return subprocess.run(command, capture_output=True, text=True)

    await daily(log, target, (1, 2, 3))
    assert run().returncode == 2
    assert run("--keep-within", "1d", "--dry-run").stdout.splitlines() == [
        "would delete backup 20200101T000000000Z",
        "would delete 2 unused files; 2 backups kept",
    ]
    assert days_of(json.loads(run("--keep-last", "1", "-o", "json").stdout)["removed"]) == [1, 2]
    assert days_of(backup_ids(target)) == [3]
