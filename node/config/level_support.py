"""Remembers since when a node has supported its newest feature level, in the file `supported-level`.

The cluster raises its level a day after its last member was upgraded, so that time must survive restarts and
leader changes. It cannot be in the log, which the former release must still be able to apply. That release
does not update the file either, so the file counts the node's starts: a gap in the count reveals a rollback.

If the file is lost or cannot be written, the day only begins again. So it needs no fsync.
"""

from __future__ import annotations

import time
from contextlib import suppress
from pathlib import Path
from typing import Final

from quorumlog.storage.disk.files import FILE_MODE

FILE_NAME: Final = "supported-level"


def supported_since_s(directory: Path, level: int, start_count: int) -> float:
    """Record this start, and return the wall-clock time since which every start has supported `level`.

    A node that pins the level does not call this, so the day begins when the pin is removed.
    """
    path, since_s = directory / FILE_NAME, time.time()
    with suppress(OSError, ValueError):
        stored_level, stored_count, stored_s = map(int, path.read_bytes().split())
        if (stored_level, stored_count + 1) == (level, start_count):
            since_s = min(since_s, stored_s)  # the clock may have been ahead
    with suppress(OSError):
        path.touch(FILE_MODE)
        path.write_text(f"{level} {start_count} {since_s:.0f}\n")
    return since_s
