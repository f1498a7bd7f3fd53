"""The index of a backup, and its JSON format."""

from __future__ import annotations

import datetime as dt
import json
import re
from collections.abc import Iterator
from dataclasses import asdict, dataclass
from typing import Any, Final

from quorumlog.proto.checksum import crc32c
from quorumlog.proto.delays import queue_of

FORMAT: Final = 2  # format 1 has no checksum
MERGED_FORMAT: Final = 3  # the same fields as format 2; releases without feature level 4 reject it
ID: Final = re.compile(r"\d{8}T\d{9}Z")
FILES: Final = "files"


class BackupError(Exception):
    """A backup cannot be created, read or restored; the message says why."""


@dataclass(frozen=True, slots=True)
class BackupFile:
    """A file of a backup, named after its checksum."""

    sum: int
    suffix: str  # "data" or "state"
    size: int  # in bytes
    starts: tuple[int, ...] = ()  # of records: the offset at which each partition begins in it

    @property
    def name(self) -> str:
        """The file's path, relative to the backup directory or bucket."""
        return f"{FILES}/{self.sum:020}.{self.suffix}"


@dataclass(frozen=True, slots=True)
class BackupTopic:
    """One topic in a backup: its offset ranges, and the files that hold its records."""

    topic_id: int
    name: str
    ends: tuple[int, ...]  # the end offset of each partition
    files: tuple[BackupFile, ...] = ()
    thinned_at: int = 0  # raft index of the last entry that deleted or restored individual records
    starts: tuple[int, ...] = ()  # by partition: the files have no record before these offsets

    @property
    def is_hidden(self) -> bool:
        """Whether it holds a queue's timers or delayed jobs."""
        return queue_of(self.name, self.topic_id, len(self.ends)) is not None

    def files_with_ends(self) -> Iterator[tuple[BackupFile, tuple[int, ...]]]:
        """Yield each of the topic's backup files, with the file's end offset for each partition."""
        return zip(self.files, [*(each.starts for each in self.files[1:]), self.ends], strict=False)


@dataclass(frozen=True, slots=True)
class Backup:
    """The index of one backup: its snapshot file, and the record files of each topic."""

    id: str  # its start time, in UTC
    cluster: str
    birth_id: str
    raft_index: int
    time_ms: int  # of that entry
    state: BackupFile
    topics: tuple[BackupTopic, ...] = ()
    # False for the backup of a stopped node, whose log may end with uncommitted entries, and for one that
    # lacks the records of a lost object. Later backups do not reuse its files.
    is_agreed: bool = True
    format: int = FORMAT

    @property
    def files(self) -> tuple[BackupFile, ...]:
        """The snapshot file and all record files."""
        return (self.state, *(file for topic in self.topics for file in topic.files))

    @property
    def size(self) -> int:
        """The total size in bytes."""
        return sum(file.size for file in self.files)

    def to_json(self) -> bytes:
        """Serialize the index, with a checksum."""
        fields = asdict(self)
        return json.dumps({**fields, "crc32c": _checksum(fields)}, indent=1).encode()

    @classmethod
    def from_json(cls, content: bytes) -> Backup:
        """Parse an index and verify its checksum. Raises BackupError."""
        try:
            fields = json.loads(content)
            if "crc32c" in fields and fields.pop("crc32c") != _checksum(fields):
                raise BackupError("the backup's index is corrupt: its checksum does not match")
            if fields["format"] not in (1, FORMAT, MERGED_FORMAT):
                raise BackupError("this backup was created by a newer version of quorumlog")
            topics = tuple(_topic(each) for each in fields.pop("topics"))
            return cls(**{**fields, "state": _file(fields["state"]), "topics": topics})
        except (ValueError, KeyError, TypeError, AttributeError) as error:
            raise BackupError(f"not a valid backup index: {error!r}") from error


def id_at(time_s: float) -> str:
    """Return the id of a backup that begins at this time since the epoch. Ids sort by time."""
    return f"{dt.datetime.fromtimestamp(time_s, dt.UTC):%Y%m%dT%H%M%S%f}"[:-3] + "Z"


def time_of(backup_id: str) -> dt.datetime:
    """Return when a backup began."""
    return dt.datetime.strptime(backup_id, "%Y%m%dT%H%M%S%f%z")


def _checksum(fields: dict[str, Any]) -> int:
    return crc32c(json.dumps(fields, sort_keys=True).encode())


def _file(fields: dict[str, Any]) -> BackupFile:
    return BackupFile(**{**fields, "starts": tuple(fields["starts"])})


def _topic(fields: dict[str, Any]) -> BackupTopic:
    files = tuple(map(_file, fields["files"]))
    ends, starts = tuple(fields["ends"]), tuple(fields.get("starts", ()))
    return BackupTopic(**{**fields, "ends": ends, "starts": starts, "files": files})
