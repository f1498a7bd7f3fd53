"""Decodes users' text files, in the encodings that editors and spreadsheets write.

A byte order mark (BOM) is dropped, and selects UTF-16 or UTF-32; without one, the text is UTF-8.
"""

from __future__ import annotations

import codecs
import errno
import os
import re
from typing import IO, Any, Final

# UTF-32 first: its little-endian mark starts with that of UTF-16.
_MARKS: Final = {
    codecs.BOM_UTF32_LE: "utf-32-le",
    codecs.BOM_UTF32_BE: "utf-32-be",
    codecs.BOM_UTF16_LE: "utf-16-le",
    codecs.BOM_UTF16_BE: "utf-16-be",
    codecs.BOM_UTF8: "",
}
FILE_BYTES_MAX: Final = 16 << 20  # of a file that is read whole: settings, keys, offsets
_DEPTH_MAX: Final = 32  # our files need 4 levels
# tomllib takes time quadratic in the parts of a dotted key. No host name has this many parts.
_DEEP_KEY: Final = r"""(?:\.[ \t]*(?:[\w-]+|"(?:[^"\\\n]|\\.)*"|'[^'\n]*')[ \t]*){128}"""
# TOML's comments and strings, which may hold any character; or a character that is allowed nowhere else.
_TEXT_OR_FOREIGN: Final = (
    r"#.*"
    r'|"""(?:[^"\\]|\\[\s\S]|"(?!""))*+"{0,5}'
    r"|'''(?:[^']|'(?!''))*+'{0,5}"
    r'|"(?:[^"\\\n]|\\.)*+"?'
    r"|'[^'\n]*+'?"
    r"|(?P<foreign>[^\x00-\x7f])"
)


class BadText(ValueError):
    """The content cannot be read; the message names the cause."""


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


def read_whole(file: IO[bytes]) -> bytes:
    """Read a whole file. Raises OSError, also if the file is larger than FILE_BYTES_MAX."""
    content = file.read(FILE_BYTES_MAX + 1)
    if len(content) > FILE_BYTES_MAX:
        raise OSError(
            errno.EFBIG,
            f"file too large: expected at most {FILE_BYTES_MAX >> 20} MiB",
            getattr(file, "name", None),
        )
    return content


def read_path(path: str | os.PathLike[str]) -> bytes:
    """Read the whole file at `path`. Raises OSError, also if it is larger than FILE_BYTES_MAX."""
    with open(path, "rb") as file:
        return read_whole(file)


def utf8_of(content: bytes) -> bytes:
    """Convert a whole file to UTF-8 without a BOM. Raises BadText."""
    return TextStream().feed(content, final=True)


def text_of(content: bytes) -> str:
    """Return the text of a whole file, with LF for every kind of line end. Raises BadText."""
    content = utf8_of(content).replace(b"\r", b"\n")
    if b"\0" in content:
        raise BadText("the file contains null bytes (binary, or UTF-16 without a BOM); save it as UTF-8")
    try:
        return content.decode()
    except UnicodeDecodeError as error:
        line = content.count(b"\n", 0, error.start) + 1
        raise BadText(f"line {line} is not UTF-8: save the file as UTF-8") from None


def toml_of(content: bytes) -> dict[str, Any]:
    """Return the document in a TOML file. Raises BadText."""
    import tomllib

    text = text_of(content)
    try:
        document = None if re.search(_DEEP_KEY, text) else tomllib.loads(text)
    except RecursionError:
        document = None
    except ValueError as error:
        raise BadText(f"{error}{_foreign_character(text)}") from None
    if document is None or _is_deeper(document, _DEPTH_MAX):
        raise BadText(f"the TOML document is nested more than {_DEPTH_MAX} levels deep")
    return document


def _foreign_character(toml: str) -> str:
    """Name the first character that is not TOML syntax, such as a pasted no-break space; or return ""."""
    import unicodedata

    for match in re.finditer(_TEXT_OR_FOREIGN, toml):
        if character := match["foreign"]:
            line = toml.count("\n", 0, match.start()) + 1
            name = f"U+{ord(character):04X} ({unicodedata.name(character, 'unnamed').lower()})"
            return f"; line {line} has {name}: use only ASCII outside strings and comments"
    return ""


def _is_deeper(value: object, levels: int) -> bool:
    inner = value.values() if isinstance(value, dict) else value if isinstance(value, list) else ()
    return levels < 0 or any(_is_deeper(each, levels - 1) for each in inner)
