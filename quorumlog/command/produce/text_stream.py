"""Decodes the input of `produce`, in the encodings that editors and spreadsheets write.

A byte order mark (BOM) is dropped, and selects UTF-16 or UTF-32; without one, the text is UTF-8.
"""

from __future__ import annotations

import codecs
from typing import Final

from quorumlog.proto.text import BadText

# UTF-32 first: its little-endian mark starts with that of UTF-16.
_MARKS: Final = {
    codecs.BOM_UTF32_LE: "utf-32-le",
    codecs.BOM_UTF32_BE: "utf-32-be",
    codecs.BOM_UTF16_LE: "utf-16-le",
    codecs.BOM_UTF16_BE: "utf-16-be",
    codecs.BOM_UTF8: "",
}


class TextStream:
    """Converts a file, chunk by chunk, to UTF-8 without a BOM. Invalid UTF-8 passes through unchanged."""

    def __init__(self, *, crlf: bool = True) -> None:
        """If `crlf` is set, also convert CRLF to LF."""
        self._crlf = crlf
        self._start: bytes | None = b""  # the first bytes, while they may be part of a BOM
        self._decoder: codecs.IncrementalDecoder | None = None
        self._held = b""  # a CR at the end of a chunk

    def feed(self, chunk: bytes, *, final: bool = False) -> bytes:
        """Add a chunk and return the text that can be converted so far. Raises BadText."""
        if self._start is not None:
            chunk = self._without_mark(self._start + chunk, final)
        if self._decoder is not None:
            try:
                chunk = self._decoder.decode(chunk, final).encode()
            except UnicodeDecodeError as error:
                problem = f"the file starts with the byte order mark of {error.encoding.upper()}"
                raise BadText(f"{problem}, but is not valid in that encoding: {error.reason}") from None
        chunk, self._held = self._held + chunk, b""
        if self._crlf and b"\r" in chunk:
            if chunk.endswith(b"\r") and not final:
                chunk, self._held = chunk[:-1], b"\r"
            return chunk.replace(b"\r\n", b"\n")
        return chunk

    def _without_mark(self, start: bytes, final: bool) -> bytes:
        if not final and any(mark != start and mark.startswith(start) for mark in _MARKS):
            self._start = start
            return b""
        self._start = None
        mark = next(filter(start.startswith, _MARKS), b"")
        if encoding := _MARKS.get(mark):
            self._decoder = codecs.getincrementaldecoder(encoding)()
        return start[len(mark) :]
