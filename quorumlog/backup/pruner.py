"""Pruning: deletes old backups, and then the files that no backup uses."""

from __future__ import annotations

import datetime as dt
import re
from collections.abc import Collection, Sequence
from dataclasses import dataclass
from typing import Final

from google.protobuf.message import DecodeError

from quorumlog.backup.catalogue import BACKUPS, UNFINISHED, backup_ids, cluster_id_of, index_name, read_index
from quorumlog.backup.checker import SUSPECT, suspicion_of
from quorumlog.backup.index import FILES, ID, Backup, BackupError, time_of
from quorumlog.backup.lock import STALE_S, Lock
from quorumlog.backup.maker import ROTATION
from quorumlog.backup.target import Target
from quorumlog.proto.entry_pb2 import StateSnapshot

_TEMPORARY: Final = r"(\.[0-9a-f]+)?\.tmp"
# The files that backups write, besides finished indexes. Other files are never deleted.
_OURS: Final = re.compile(
    rf"({FILES}/\d{{20}}\.(data|state)|{UNFINISHED}/[0-9a-f]*\.json)({_TEMPORARY})?"
    rf"|{BACKUPS}/{ID.pattern}\.json{_TEMPORARY}"
    rf"|{SUSPECT}/\d{{20}}\.(data|state)({_TEMPORARY})?"
    rf"|{ROTATION}/[0-9a-f]+({_TEMPORARY})?"
)


@dataclass(frozen=True, slots=True)
class Pruned:
    """The result of a prune, or of its dry run."""

    kept: tuple[str, ...]  # ids, oldest first
    removed: tuple[str, ...]
    files: tuple[str, ...]  # unused files, including those of interrupted backups
    clusters: tuple[str, ...]  # the ids of those that keep backups; the one with the newest backup first


def prune(
    target: Target,
    *,
    keep_last: int = 0,
    keep_within: dt.timedelta | None = None,
    retire: Collection[str] = (),
    dry_run: bool = False,
) -> Pruned:
    """Delete the backups that neither `keep_last` nor `keep_within` retains, separately per cluster id.

    `keep_last` keeps the N newest. `keep_within` is measured from the newest backup, not from now, so nothing
    expires while no backups are taken. `retire` has the ids of clusters that keep no backup at all.

    Raises BackupError, OSError.
    """
    if keep_last < 0 or (not keep_last if keep_within is None else keep_within < dt.timedelta()):
        raise BackupError("expected keep_last of at least 1, or a non-negative keep_within")
    if not target.names(FILES) and not target.names(BACKUPS):
        raise BackupError("no backup found")
    if dry_run:
        return _plan(target, keep_last, keep_within, retire)
    with Lock(target, "prune") as lock:
        if rival := lock.find_conflict(lambda kind, began: True):
            advice = f"retry later; the lock of a killed process expires after {STALE_S / 60:g} minutes"
            raise BackupError(f"{rival} has locked this backup location: {advice}")
        pruned = _plan(target, keep_last, keep_within, retire)
        # Indexes first: an interruption leaves no backup that lacks a file.
        for name in (*map(index_name, pruned.removed), *pruned.files):
            lock.check()
            target.delete(name)
        return pruned


def _plan(
    target: Target, keep_last: int, keep_within: dt.timedelta | None, retire: Collection[str]
) -> Pruned:
    there = {
        name for folder in (BACKUPS, UNFINISHED, FILES, ROTATION, SUSPECT) for name in target.names(folder)
    }
    kept: list[str] = []
    removed: list[str] = []
    used: set[str] = set()
    newer: dict[str, list[str]] = {}  # ids by cluster, newest first
    for backup_id in reversed(backup_ids(target)):
        backup = _read(target, backup_id)
        ids = newer.setdefault(cluster_id := cluster_id_of(target, backup), [])
        if cluster_id in retire:
            removed.append(backup_id)
            continue
        ids.append(backup_id)
        if len(ids) == 1:
            _check_complete(backup, there)
        if _is_kept(ids, keep_last, keep_within):
            kept.append(backup_id)
            used.update(name for file in backup.files for name in (file.name, suspicion_of(file)))
            used.add(f"{ROTATION}/{backup.birth_id}")
        else:
            removed.append(backup_id)
        if _has_gaps(target, backup):  # it must not displace an older backup that has those records
            ids.pop()
    if unknown := sorted(set(retire) - newer.keys()):
        raise BackupError(f"no backup is of the cluster {unknown[0]}: pass an id that `backup ls` shows")
    if retire and not kept:
        raise BackupError("no backup would remain, so nothing was deleted: back up the new cluster first")
    unused = tuple(sorted(filter(_OURS.fullmatch, there - used)))
    return Pruned(tuple(kept[::-1]), tuple(removed[::-1]), unused, tuple(x for x in newer if x not in retire))


def _is_kept(ids: Sequence[str], keep_last: int, keep_within: dt.timedelta | None) -> bool:
    """Return whether to keep backup `ids[-1]`. `ids` lists the backups from the newest down to that one."""
    is_recent = keep_within is not None and time_of(ids[0]) - time_of(ids[-1]) <= keep_within
    return is_recent or len(ids) <= keep_last


def _has_gaps(target: Target, backup: Backup) -> bool:
    try:
        return not backup.is_agreed and bool(StateSnapshot.FromString(target.read(backup.state.name)).lost)
    except (BackupError, DecodeError):
        return True


def _read(target: Target, backup_id: str) -> Backup:
    try:
        return read_index(target, index_name(backup_id))
    except BackupError as error:
        advice = (
            "nothing was deleted, because it is unknown which files this backup needs. If the backup's "
            "index file is corrupt, delete that file and prune again"
        )
        raise BackupError(f"{error}; {advice}") from error


def _check_complete(newest: Backup, there: set[str]) -> None:
    """Raise BackupError if the newest backup lacks a file: pruning must then keep the older backups."""
    for file in newest.files:
        if file.name not in there:
            problem = f"the newest backup, {newest.id}, lacks {file.name}, so nothing was deleted"
            raise BackupError(f"{problem}: create a new backup first")
