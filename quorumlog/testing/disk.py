"""DiskFaults: the faults of one node's disk, shared between a test and the node's process."""

from __future__ import annotations

import json
from dataclasses import asdict, dataclass
from pathlib import Path


@dataclass(frozen=True, slots=True)
class DiskFaults:
    """Simulated disk faults. A test saves them to a file, which the node reads before writes and fsyncs."""

    is_full: bool = False
    fsync_delay_s: float = 0.0

    @classmethod
    def load(cls, path: Path) -> DiskFaults:
        """Read the faults. Without the file, the disk is healthy."""
        try:
            return cls(**json.loads(path.read_bytes()))
        except FileNotFoundError:
            return cls()

    def save(self, path: Path) -> None:
        """Write the fault settings to `path` atomically."""
        temporary = path.with_suffix(".tmp")
        temporary.write_text(json.dumps(asdict(self)))
        temporary.replace(path)
