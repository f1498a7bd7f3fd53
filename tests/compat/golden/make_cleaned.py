"""Makes a whole data directory that every later build must open: tests/compat/golden/cleaned.tar.gz.

    python -m tests.compat.golden.make_cleaned FILE

Its state names archive files of each kind: only moved, compacted with a tombstone, and redacted.
"""

from __future__ import annotations

import sys
import tarfile
import tempfile
import time
from pathlib import Path

import quorumlog
from quorumlog.client import ProducerRecord

RECORDS = (b"ada", b"1"), (b"bob", b"2"), (b"ada", b"3"), (b"bob", None), (None, b"5")
OFFSETS = {"moved": (0, 1, 2, 3, 4), "compacted": (2, 3, 4), "redacted": (0, 2, 3, 4)}  # that are left
SETTINGS = {"log.segment_bytes": "64KiB", "log.segment_entries": 100}


def make(directory: Path) -> None:
    """Write the records, and wait until the segment that held them is gone."""
    with quorumlog.open(directory, settings=SETTINGS) as log, log.producer() as producer:
        log.create_topic("compacted", cleanup="compact", delete_retention="36500d")
        for topic in OFFSETS:
            log.ensure_topic(topic)
            producer.send_records(topic, [ProducerRecord(value, key) for key, value in RECORDS])
        log.set_setting("log.clean_undo", "1s")
        log.redact("redacted", 0, 1)
        while (directory / "group-0" / "log" / f"{1:020}.log").exists():
            time.sleep(0.1)


if __name__ == "__main__":
    with tempfile.TemporaryDirectory() as name, tarfile.open(sys.argv[1], "w:gz") as packed:
        make(Path(name) / "data")
        packed.add(Path(name) / "data", "data")
