"""Verifies that a backup's files exist and match their checksums, and its index matches its snapshot."""

from __future__ import annotations

from collections.abc import Callable, Iterable

from quorumlog.backup.index import Backup, BackupError, BackupFile
from quorumlog.backup.target import Target
from quorumlog.proto import entry_pb2
from quorumlog.storage.format import new_archive_sum


def check_file(file: BackupFile, pieces: Iterable[bytes]) -> None:
    """Verify a file's size and checksum. Raises BackupError."""
    sum_, size = new_archive_sum(), 0
    for piece in pieces:
        sum_.update(piece)
        size += len(piece)
    if (int.from_bytes(sum_.digest(), "little"), size) != (file.sum, file.size):
        raise BackupError(f"{file.name} is corrupt: checksum mismatch")


def is_intact(file: BackupFile, pieces: Iterable[bytes]) -> bool:
    """Return whether a file exists and matches its checksum."""
    try:
        check_file(file, pieces)
    except (BackupError, OSError):
        return False
    return True


def check_topics(backup: Backup, state: entry_pb2.StateSnapshot) -> None:
    """Raise BackupError if a topic in a backup's index does not match the backup's snapshot."""
    names = {topic.topic_id: topic.name for topic in state.topics}
    if any(names.get(topic.topic_id) != topic.name for topic in backup.topics):
        raise BackupError(f"backup {backup.id} is corrupt: its index lists topics that its snapshot lacks")


def check(backup: Backup, target: Target, report: Callable[[int, str], None]) -> None:
    """Verify a whole backup, calling `report` with the bytes read so far. Raises BackupError, OSError."""
    done = 0
    for file in backup.files:
        check_file(file, target.pieces(file.name))
        done += file.size
        report(done, "")
    check_topics(backup, entry_pb2.StateSnapshot.FromString(target.read(backup.state.name)))
