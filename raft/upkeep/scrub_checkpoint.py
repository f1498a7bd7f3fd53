"""ScrubCheckpoint: the scrub's position and schedule, kept through restarts in `group-0/scrub`.

Losing it only restarts the scrub, so it is overwritten in place and never synced. Older releases ignore it.
"""

from __future__ import annotations

import struct
from pathlib import Path
from typing import Final, NamedTuple

from quorumlog.proto.checksum import crc32c, masked
from quorumlog.storage.files import FileSystem, read_file, write_all
from quorumlog.storage.format import SUM
from quorumlog.storage.scrub import ScrubPosition

NAME: Final = "scrub"
_MAGIC: Final = b"QLSCRUB1"
_FIELDS: Final = struct.Struct("<8sqqBQ")


class ScrubCheckpoint(NamedTuple):
    """Times are milliseconds since the epoch."""

    began_ms: int  # of the latest scrub
    completed_ms: int  # of the latest complete scrub; without one, the start of the first
    position: ScrubPosition

    @classmethod
    def load(cls, files: FileSystem, path: Path) -> ScrubCheckpoint | None:
        """Return the stored checkpoint; None if it is missing, unreadable or corrupt."""
        try:
            content = read_file(files, path) or b""
            _, began_ms, completed_ms, stage, number = _FIELDS.unpack_from(content)
        except (OSError, struct.error):
            return None
        found = cls(began_ms, completed_ms, ScrubPosition(stage, number))
        return found if content.startswith(found._encoded()) else None

    def save(self, files: FileSystem, path: Path) -> None:
        """Store it. Raises OSError."""
        write_all(files.open(path, create=not files.exists(path)), self._encoded(), 0)

    def _encoded(self) -> bytes:
        fields = _FIELDS.pack(_MAGIC, self.began_ms, self.completed_ms, *self.position)
        return fields + SUM.pack(masked(crc32c(fields)))
