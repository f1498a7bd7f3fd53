"""The segment directory: lists files by name, without reading them."""

from __future__ import annotations

import re
from dataclasses import dataclass, field
from pathlib import Path

from quorumlog.storage.disk.files import FileSystem, replace_file
from quorumlog.storage.segment import file_name

_NAME = re.compile(r"([0-9]{20})\.(log|index|view|state|data)")


@dataclass(slots=True)
class Listing:
    """The files of a log, by their segment's first index, or of an archive, by content hash."""

    logs: dict[int, int] = field(default_factory=dict)  # base -> size in bytes
    indexes: set[int] = field(default_factory=set)
    offset_indexes: set[int] = field(default_factory=set)
    snapshots: set[int] = field(default_factory=set)
    archived: set[int] = field(default_factory=set)  # content hashes
    leftovers: list[str] = field(default_factory=list)  # names of unfinished files

    def names(self) -> list[str]:
        """Return the names of all segment files, except temporary ones."""
        by_suffix = {
            "log": self.logs,
            "index": self.indexes,
            "view": self.offset_indexes,
            "state": self.snapshots,
        }
        return [file_name(base, suffix) for suffix, bases in by_suffix.items() for base in sorted(bases)]


class SegmentDirectory:
    """Lists, replaces and deletes the files in a log or archive directory. Methods raise OSError."""

    def __init__(self, files: FileSystem, path: Path) -> None:
        self.files = files
        self.path = path

    def file(self, base: int, suffix: str) -> Path:
        """Return the path of a segment's file."""
        return self.path / file_name(base, suffix)

    def list(self) -> Listing:
        """List the segments' files. Files of other names are left alone."""
        listing = Listing()
        for entry in self.files.list(self.path):
            match = _NAME.fullmatch(entry.name)
            if match is None:
                if entry.name.endswith(".tmp"):
                    listing.leftovers.append(entry.name)
                continue
            base, suffix = int(match[1]), match[2]
            if suffix == "log":
                listing.logs[base] = entry.size
            elif suffix == "data":
                listing.archived.add(base)
            else:
                of_suffix = {
                    "index": listing.indexes,
                    "view": listing.offset_indexes,
                    "state": listing.snapshots,
                }
                of_suffix[suffix].add(base)
        return listing

    def replace(self, base: int, suffix: str, data: bytes) -> None:
        """Replace a small file atomically and durably."""
        replace_file(self.files, self.file(base, suffix), data)

    def unlink_if_there(self, base: int, suffix: str) -> None:
        """Remove a segment's file."""
        path = self.file(base, suffix)
        if self.files.exists(path):
            self.files.unlink(path)

    def sync(self) -> None:
        """Sync the directory."""
        self.files.sync_directory(self.path)
