"""Lists and finds the backups in a directory or bucket. A corrupt index affects only its own backup."""

from __future__ import annotations

from collections.abc import Callable
from typing import Final

from quorumlog.backup.index import ID, Backup, BackupError
from quorumlog.backup.target import Target

BACKUPS: Final = "backups"
UNFINISHED: Final = "unfinished"  # the progress of interrupted backups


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


def find_backup(target: Target, wanted: str) -> Backup:
    """Return a backup by its id, or the newest one if that is empty. Raises BackupError, OSError.

    If the newest one is corrupt, an older one is never taken in its place.
    """
    ids = backup_ids(target)
    found = [each for each in ids if wanted in ("", each)]
    if not found:
        newest = f"; the newest is {ids[-1]}" if ids else ""
        raise BackupError((f"backup {wanted} not found" if wanted else "no backup found") + newest)
    try:
        return read_index(target, index_name(found[-1]))
    except BackupError as error:
        others = [f"; to use an older backup, pass --id {each.id}" for each in all_backups(target)]
        raise BackupError(f"{error}{others[-1] if others and not wanted else ''}") from error
