"""Verifies that a backup's files exist and match their checksums, and its index matches its snapshot."""

from __future__ import annotations

from collections.abc import Callable, Iterable
from typing import Final

from quorumlog.backup.index import FILES, Backup, BackupError, BackupFile
from quorumlog.backup.target import Target
from quorumlog.proto import entry_pb2
from quorumlog.storage.format import new_archive_sum

SUSPECT: Final = "suspect"


def suspicion_of(file: BackupFile) -> str:
    """Return the name of the empty file that says that a file has failed a check."""
    return file.name.replace(FILES, SUSPECT, 1)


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
    """Verify a whole backup, calling `report` with the bytes read so far. Raises BackupError, OSError.

    Each file that fails is marked, so that no later backup reuses it unchecked.
    """
    done, problems = 0, []
    for file in backup.files:
        try:
            check_file(file, target.pieces(file.name))
        except (BackupError, OSError) as error:
            problems.append(str(error))
            try:
                target.write(suspicion_of(file), b"")
            except (BackupError, OSError) as unwritable:
                advice = "create the next backup with --full, because this finding cannot be recorded"
                raise BackupError(f"{error}; {advice}: {unwritable}") from error
        done += file.size
        report(done, "")
    if problems:
        raise BackupError(
            problems[0] + (f"; {len(problems) - 1} more file(s) failed" if problems[1:] else "")
        )
    check_topics(backup, entry_pb2.StateSnapshot.FromString(target.read(backup.state.name)))
