"""Lists and finds the backups in a directory or bucket. A corrupt index affects only its own backup."""

from __future__ import annotations

import re
from collections.abc import Callable
from hashlib import blake2b
from typing import Final

from google.protobuf.message import DecodeError

from quorumlog.backup.index import ID, Backup, BackupError
from quorumlog.backup.target import Target
from quorumlog.proto.entry_pb2 import StateSnapshot
from quorumlog.proto.token import BIRTH_ID_BYTES

BACKUPS: Final = "backups"
UNFINISHED: Final = "unfinished"  # the progress of interrupted backups
CLUSTER_ID: Final = re.compile(r"[0-9a-f]{32}")


def index_name(backup_id: str) -> str:
    """Return the relative path of a backup's index, the JSON file that lists its files."""
    return f"{BACKUPS}/{backup_id}.json"


def backup_ids(target: Target) -> list[str]:
    """Return the ids of the backups, oldest first. Other files are ignored."""
    stems = (name.removeprefix(f"{BACKUPS}/") for name in target.names(BACKUPS) if name.endswith(".json"))
    return [each for stem in stems if ID.fullmatch(each := stem.removesuffix(".json"))]


def read_index(target: Target, name: str) -> Backup:
    """Read and parse the JSON file that describes a backup. Raises BackupError, OSError."""
    content = target.read(name)
    try:
        return Backup.from_json(content)
    except BackupError as error:
        raise BackupError(f"{name}: {error}") from error


def all_backups(target: Target, warn: Callable[[str], None] = lambda problem: None) -> list[Backup]:
    """Return the backups whose index can be read, oldest first. Raises BackupError, OSError."""
    found = []
    for each in backup_ids(target):
        try:
            found.append(read_index(target, index_name(each)))
        except BackupError as error:
            warn(str(error))
    return found


def cluster_id_of(target: Target, backup: Backup) -> str:
    """Return the id that tells a backup's cluster from others, which often have the same name."""
    if CLUSTER_ID.fullmatch(backup.birth_id):
        return backup.birth_id
    # Logs of release 0.1.0 have no id, and a restored one has only half of it until it starts. The oldest
    # topic stands in for it. Deleting that topic makes the log look like a new one, which is the safe error.
    try:
        topics = StateSnapshot.FromString(target.read(backup.state.name)).topics
        oldest = str(min(((each.topic_id, each.created_ms) for each in topics), default=None))
    except (BackupError, DecodeError):
        oldest = backup.id
    return blake2b(
        f"{backup.cluster} {backup.birth_id} {oldest}".encode(), digest_size=BIRTH_ID_BYTES
    ).hexdigest()


def find_backup(target: Target, wanted: str, own_cluster_id: str = "") -> Backup:
    """Return the backup with the id `wanted`, or else the newest one of the cluster with that id.

    If `wanted` is empty, return the newest backup of the cluster `own_cluster_id`, or else of the only
    cluster. Raises BackupError, OSError.
    """
    if wanted and not CLUSTER_ID.fullmatch(wanted):
        if wanted not in (ids := backup_ids(target)):
            raise BackupError(f"backup {wanted} not found" + (f"; the newest is {ids[-1]}" if ids else ""))
        return read_index(target, index_name(wanted))
    cluster_id = wanted or own_cluster_id
    newest = newest_backups(target, until=cluster_id)
    if cluster_id in newest:
        return newest[cluster_id]
    if not cluster_id and len(newest) == 1:
        return next(iter(newest.values()))
    if wanted:
        problem = f"this location has no backup of the cluster {wanted}"
    elif own_cluster_id:
        problem = "this location has no backup of the running cluster, whose id is new if it was restored"
    else:
        problem = "this location has the backups of several clusters"
    lines = [
        f"  --id {each.id}: the newest backup of cluster {each.cluster} with the id {key}"
        for key, each in newest.items()
    ]
    raise BackupError("\n".join([f"{problem}. Pass the id of a backup or of its cluster:", *lines]))


def newest_backups(target: Target, until: str = "") -> dict[str, Backup]:
    """Return each cluster's newest backup by the cluster's id, newest first, up to the cluster `until`.

    A corrupt index may be the newest of its cluster, so no older backup is returned in its place. Raises
    BackupError, also if there is no backup, or OSError.
    """
    newest: dict[str, Backup] = {}
    corrupt: list[BackupError] = []
    for backup_id in reversed(backup_ids(target)):
        try:
            backup = read_index(target, index_name(backup_id))
        except BackupError as error:
            corrupt.append(error)
            continue
        cluster_id = cluster_id_of(target, backup)
        if corrupt and cluster_id not in newest and until in ("", cluster_id):
            raise BackupError(f"{corrupt[0]}; to use an older backup, pass --id {backup.id}")
        newest.setdefault(cluster_id, backup)
        if cluster_id == until:
            break
    if not newest:
        raise corrupt[0] if corrupt else BackupError("no backup found")
    return newest
