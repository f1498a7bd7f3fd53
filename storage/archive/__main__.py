"""The child process that writes archive files: python -m quorumlog.storage.archive RAFT_DIR BYTES_PER_S.

It reads one request per line from stdin, up to an empty line, and writes one outcome per line to stdout. It
exits when stdin closes, because the caller no longer waits for the result.
"""

from __future__ import annotations

import os
import sys
import time
from pathlib import Path
from threading import Thread
from typing import Final

from quorumlog.storage.archive.request import RewriteRequest, outcome_to_json
from quorumlog.storage.archive.rewrite import rewrite_all
from quorumlog.storage.archive.source import OpenFiles
from quorumlog.storage.archive.writer import mark_of
from quorumlog.storage.disk.files import OsFiles
from quorumlog.storage.lifecycle.segment_directory import SegmentDirectory

NICE: Final = 10
_PAUSE_S: Final = 0.05  # shorter pauses are accumulated


def main() -> None:
    """Read requests to write archive files from stdin, and execute them."""
    group, bytes_per_s = Path(sys.argv[1]), int(sys.argv[2])
    os.nice(NICE)
    requests = [RewriteRequest.from_json(line) for line in iter(lambda: sys.stdin.readline().strip(), "")]
    Thread(target=_end_with_input, daemon=True).start()
    opened = OpenFiles(*(SegmentDirectory(OsFiles(), group / name) for name in ("log", "archive")))
    began, done = time.monotonic(), 0
    for step in rewrite_all(requests, opened, mark_of(os.getpid())):
        if not isinstance(step, int):
            print(outcome_to_json(step), flush=True)
            continue
        done += step
        ahead_s = done / bytes_per_s - (time.monotonic() - began)
        if ahead_s > _PAUSE_S:
            time.sleep(ahead_s)


def _end_with_input() -> None:
    sys.stdin.read()
    os._exit(1)


if __name__ == "__main__":
    main()
