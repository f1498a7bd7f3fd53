"""Snapshots: files with the expected output, so that the diff of a change shows its effect on users.

    QUORUMLOG_RENEW_SNAPSHOTS=1 .venv/bin/python -m pytest tests/unit/command/test_snapshots.py

writes them again.
"""

from __future__ import annotations

import os
from pathlib import Path

RENEW = "QUORUMLOG_RENEW_SNAPSHOTS"
DIRECTORY = Path(__file__).parents[1] / "unit" / "command" / "snapshots"


def check_snapshot(name: str, text: str, directory: Path = DIRECTORY) -> None:
    """Compare a text with its snapshot, or write the snapshot."""
    file = directory / f"{name}.txt"
    if os.environ.get(RENEW):
        directory.mkdir(exist_ok=True)
        file.write_text(text)
    kept = file.read_text() if file.exists() else ""
    assert text == kept, f"{name} has changed: if that is intended, run this test with {RENEW}=1"
