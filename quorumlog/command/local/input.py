"""Input: the lines of a real file, for `quorumlog local`."""

from __future__ import annotations

import importlib.metadata
import os
from collections.abc import Iterator
from pathlib import Path

from quorumlog.client.base.errors import UnknownOption
from quorumlog.command.produce.lines import LineSplitter, SkippedLine
from quorumlog.proto.protocol import RECORD_BYTES_MAX
from quorumlog.proto.text import BadText, TextStream

_LOGS = Path("/var/log")
_FIRST_CHOICE = _LOGS / "dpkg.log"

_CHUNK_BYTES_MAX = 64 * 1024
_CHUNKS_MIN = 20  # so that small files have a middle, too


class Input:
    """Invariant: lines() always returns the same lines, even if the file grows."""

    def __init__(self, path: Path, max_line_size: int = RECORD_BYTES_MAX) -> None:
        self.path = path
        self.size = path.stat().st_size  # appended data is ignored
        self.skipped: list[SkippedLine] = []  # of the last complete run of chunks()
        self._max_line_size = max_line_size

    def chunks(self) -> Iterator[tuple[list[bytes], float]]:
        """Yield lines, and the fraction of the file read so far."""
        splitter, text = LineSplitter(self._max_line_size), TextStream()
        read = 0
        chunk_size = max(1, min(_CHUNK_BYTES_MAX, self.size // _CHUNKS_MIN))
        with self.path.open("rb") as file:
            while chunk := file.read(min(chunk_size, self.size - read)):
                read += len(chunk)
                if lines := splitter.feed(self._decoded(text, chunk, final=read == self.size)):
                    yield lines, read / self.size
        if lines := splitter.finish():
            yield lines, 1.0
        self.skipped = splitter.skipped

    def _decoded(self, text: TextStream, chunk: bytes, *, final: bool) -> bytes:
        try:
            return text.feed(chunk, final=final)
        except BadText as error:
            raise UnknownOption(f"--input: {self.path}: {error}") from None

    def lines(self) -> Iterator[bytes]:
        """Yield each line."""
        for lines, _ in self.chunks():
            yield from lines


def choose_input(path: str | None) -> Path:
    """Return the file to read: `path`, a log of this machine, or a text of this project."""
    if path is not None:
        chosen = Path(path)
        if not _usable(chosen):
            raise UnknownOption(f"--input: {path}: expected a readable, non-empty file")
        return chosen
    for candidate in (_FIRST_CHOICE, *sorted(_LOGS.glob("*.log")), *_own_texts()):
        if _usable(candidate):
            return candidate
    raise UnknownOption("no readable log on this machine: choose a file with --input FILE")


def _own_texts() -> list[Path]:
    readme = Path(__file__).resolve().parents[3] / "README.md"  # beside the sources
    files = importlib.metadata.files("quorumlog") or []
    return [readme, *(Path(str(file.locate())) for file in files if file.name == "METADATA")]


def _usable(path: Path) -> bool:
    return path.is_file() and os.access(path, os.R_OK) and path.stat().st_size > 0
