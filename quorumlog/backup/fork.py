"""Fork: a private copy of a backup, to look into it."""

from __future__ import annotations

import tempfile
from pathlib import Path

from quorumlog.backup.catalogue import find_backup
from quorumlog.backup.index import ID
from quorumlog.backup.restorer import restore
from quorumlog.backup.target import open_target


def fork(where: str) -> tuple[tempfile.TemporaryDirectory[str], Path, str]:
    """Restore the newest backup to a temporary directory; return it, the data and the cluster's name.

    `where`: the target, or TARGET@ID for another backup. Raises BackupError, MissingExtra, OSError.
    """
    place, _, wanted = where.rpartition("@")
    if not ID.fullmatch(wanted):
        place, wanted = where, ""
    target = open_target(place)
    backup = find_backup(target, wanted)
    directory = tempfile.TemporaryDirectory(prefix="quorumlog-fork-")
    data = Path(directory.name) / "data"
    restore(backup, target, data, "n1", backup.cluster, lambda done, topic: None, keeps_all=True)
    return directory, data, backup.cluster
