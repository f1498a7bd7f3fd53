"""Makes the archive files that every later build must read: tests/compat/golden/archive.

    python -m tests.compat.golden.make_archive DIRECTORY

They come of the log in version-2: all its records or the newest of each key, merged or not. See make.py.
"""

from __future__ import annotations

import sys
from pathlib import Path

from quorumlog.storage.archive.request import RewriteRequest, RewriteResult
from quorumlog.storage.archive.rewrite import TopicRewriter
from quorumlog.storage.archive.source import OpenFiles
from quorumlog.storage.archive.writer import name_files
from quorumlog.storage.disk.files import OsFiles
from quorumlog.storage.lifecycle.segment_directory import SegmentDirectory
from tests.compat.golden.make import TOPIC

LOG = Path(__file__).parent / "version-2" / "group-0" / "log"
BASES = (5, 9)  # of the sealed segments
END = 13
EXTENTS = (4, 16), (0, 0)


def make(directory: Path, *, newest_only: bool, merges: bool = False) -> RewriteResult:
    """Write a file; return what is known of it."""
    directory.mkdir(exist_ok=True)
    log, archive = (SegmentDirectory(OsFiles(stamps=False), path) for path in (LOG, directory))
    order = RewriteRequest(TOPIC, 0, (), BASES, END, EXTENTS, newest_only=newest_only, merges=merges)
    rewriter = TopicRewriter(order, OpenFiles(log, archive), "golden")
    for _ in rewriter.steps():
        pass
    made = rewriter.rewritten
    assert made is not None
    name_files(archive, made.names, made.files)
    return made


if __name__ == "__main__":
    for merges in (False, True):
        print(*(make(Path(sys.argv[1]), newest_only=each, merges=merges).files for each in (False, True)))
