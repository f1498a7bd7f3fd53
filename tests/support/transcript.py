"""Transcripts: what happens on disks and between nodes, as text that a reader can follow.

A test tells a story; its docstring is the beginning of the text, and the rest is what the simulation saw. The
text is kept in a file beside the test and compared with it (snapshots.py). docs/internals/transcripts.md
shows the files.

Left out is what a reader need not see:

- steps on index files, which hold nothing that the log does not;
- room that is reserved in a file that is in use, and the creation of a file before it is written.
"""

from __future__ import annotations

import inspect
import re
from collections.abc import Callable
from pathlib import Path

from quorumlog.storage.format import SEGMENT_HEADER_BYTES, STAMP_POSITION, SYNCED_SLOT_POSITIONS
from tests.support.simulated_disk import Step
from tests.support.snapshots import check_snapshot

_PAGE_PARTS = {0: "header", STAMP_POSITION: "its own identity"} | dict.fromkeys(
    SYNCED_SLOT_POSITIONS, "watermark"
)


def check_transcript(test: Callable[..., object], lines: list[str], directory: Path) -> None:
    """Compare a transcript with the file that is named after its test."""
    heading = inspect.getdoc(test)
    assert heading, "the docstring says what happens and why it is safe"
    name = test.__name__.removeprefix("test_")
    check_snapshot(name, "\n".join([heading, "", *lines, ""]), directory)


def short(name: str) -> str:
    """Return a file's name without the zeros before a segment's base."""
    return re.sub(r"\b0+(\d+)\.", r"\1.", name)


def described(step: Step) -> str | None:
    """Return a step on a disk in a few words; None: it is left out."""
    name = short(step.path.name)
    is_spare = name.endswith(".tmp")
    if "index" in name or step.operation == "create" or (step.operation == "allocate" and not is_spare):
        return None
    match step.operation:
        case "write":
            is_in_header = ".log" in name and step.position + step.size <= SEGMENT_HEADER_BYTES
            what = _PAGE_PARTS[step.position] if is_in_header else f"{step.size} bytes"
            return f"write {name}: {what}"
        case "fsync" | "fdatasync":
            return f"sync {name}"
        case "rename":
            return f"rename {short(step.source)} to {name}"
        case "sync_directory":
            return f"sync directory {name}"
        case "allocate":
            return f"allocate {name}: {step.size} bytes"
        case "truncate":
            return f"truncate {name} to {step.size} bytes"
        case _:
            return f"{step.operation} {name}"
