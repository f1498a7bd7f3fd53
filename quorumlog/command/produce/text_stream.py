"""Decodes the input of `produce`, and normalizes its line ends. No I/O."""

from __future__ import annotations

import codecs
import re

from quorumlog.proto.text import BadText


class TextStream:
    """Converts a file, chunk by chunk, to UTF-8 without a byte order mark (BOM)."""

    def __init__(self, encoding: str | None = None, *, crlf: bool = True, is_text: bool = False) -> None:
        """`crlf`: convert CRLF to LF. `is_text`: the format is CSV or JSON, whose lines may also end with CR.

        Other formats are bytes: without an encoding, invalid UTF-8 passes through unchanged.
        """
        self._encoding = encoding or "UTF-8"
        self._errors = "strict" if encoding or is_text else "surrogateescape"
        self._decoder = codecs.getincrementaldecoder(self._encoding)(self._errors)
        self._crlf = crlf
        self._mark = "\ufeff"  # empty after the first character
        self._line_end = b"" if is_text and crlf else b"\n"  # empty until the first line ends
        self._held = b""  # a CR at the end of a chunk
        self._line = 1

    def feed(self, chunk: bytes, *, final: bool = False) -> bytes:
        """Add a chunk and return the text that can be converted so far. Raises BadText."""
        text, self._held = self._held + self._decoded(chunk, final), b""
        if self._crlf and b"\r" in text:
            if text.endswith(b"\r") and not final:
                text, self._held = text[:-1], b"\r"
            text = text.replace(b"\r\n", b"\n")
        if not self._line_end and (end := re.search(rb"[\r\n]", text)):
            self._line_end = end[0]
        if self._line_end == b"\r":
            text = text.replace(b"\r", b"\n")
        if self._errors == "strict":
            self._line += text.count(b"\n")
        return text

    def _decoded(self, chunk: bytes, final: bool) -> bytes:
        try:
            if text := self._decoder.decode(chunk, final):
                text, self._mark = text.removeprefix(self._mark), ""
            return text.encode(errors=self._errors)
        except UnicodeError as error:
            before = error.object[: error.start] if isinstance(error, UnicodeDecodeError) else b""
            line = self._line + len((self._held + before + b".").splitlines()) - 1
            raise BadText(
                f"line {line} is not {self._encoding}: name the file's encoding with --encoding, such as "
                "cp1252 for Excel's CSV, or utf-16-le"
            ) from None
