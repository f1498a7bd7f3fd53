"""Packs a data directory written by a release, which every later build must open.

    python -m tests.compat.golden.make_release f248bb03 tests/compat/golden/format-3.tar.gz

It has several segments, snapshots and archive files, and the state of the programs in tests/compat/previous.
"""

from __future__ import annotations

import sys
import tarfile
import tempfile
from pathlib import Path

from tests.compat.previous.build import released_build
from tests.compat.release.test_data import written

if __name__ == "__main__":
    with tempfile.TemporaryDirectory() as name, tarfile.open(sys.argv[2], "w:gz") as packed:
        data = Path(name) / "data"
        with written(released_build(sys.argv[1]), str(data), data, {"log.segment_bytes": "128KiB"}) as writer:
            writer.communicate()
        packed.add(data, "data")
