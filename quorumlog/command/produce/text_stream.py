"""Decodes the lines of `produce`, and converts CRLF to LF. No I/O."""

from __future__ import annotations

import codecs
import io

from quorumlog.proto.text import BadText


class TextStream:
    """Converts a file, chunk by chunk, to UTF-8 without a byte order mark (BOM)."""

    def __init__(self, encoding: str | None = None, *, crlf: bool = True, is_text: bool = False) -> None:
        """Without an encoding, invalid UTF-8 passes through unchanged, unless the format `is_text`."""
        self._encoding, self._crlf = encoding, crlf
        self._errors = "strict" if encoding or is_text else "surrogateescape"
        self._decoder = codecs.getincrementaldecoder(encoding or "utf-8")(self._errors)
        self._line_ends = io.IncrementalNewlineDecoder(None, translate=False)  # it keeps each CRLF whole
        self._mark = "\ufeff"  # empty after the first character
        self._line = 1

    def feed(self, chunk: bytes, *, final: bool = False) -> bytes:
        """Add a chunk and return the text that can be converted so far. Raises BadText."""
        try:
            if text := self._decoder.decode(chunk, final):
                text, self._mark = text.removeprefix(self._mark), ""
            text = self._line_ends.decode(text, final) if self._crlf else text
            encoded = text.encode(errors=self._errors)
        except UnicodeError as error:
            before = error.object[: error.start] if isinstance(error, UnicodeDecodeError) else b""
            raise undecodable(self._line + before.count(b"\n"), self._encoding) from None
        self._line += encoded.count(b"\n") if self._errors == "strict" else 0
        return encoded.replace(b"\r\n", b"\n") if self._crlf and b"\r" in encoded else encoded


def undecodable(line: int, encoding: str | None) -> BadText:
    """Return the error for a line in another encoding."""
    return BadText(
        f"line {line} is not {encoding or 'UTF-8'}: name the file's encoding with --encoding, such as cp1252 "
        "for Excel's CSV, or utf-16-le"
    )
