"""Recognizes binary input by its first bytes, so that it is not cut into lines."""

from __future__ import annotations

import codecs
import os
import re
from typing import Final

from quorumlog.client.base.errors import UnknownOption
from quorumlog.command.produce.rows import Chunks

START_BYTES: Final = 8_000  # as much as git searches for a null byte

_PIPE: Final = "use `{} FILE | quorumlog produce TOPIC`".format
_FRAME: Final = "send its rows with producer.send_frame() in Python"
_SAVE: Final = "save the sheet as CSV, and pass -f csv"
_ENCODING: Final = "use `quorumlog produce --encoding {}`, or save it as UTF-8".format

# No signature has a line end, so a stream is recognized before its first line is complete.
_FORMATS: Final = (
    (rb"PAR1\x15", "a Parquet file", _FRAME),  # with the first Thrift field, since text may start with PAR1
    (rb"ARROW1\0|\xff\xff\xff\xff", "an Arrow file", _FRAME),
    (rb"Obj\x01", "an Avro file", _FRAME),
    (rb"SQLite format 3\0", "a SQLite database", _FRAME),
    (rb"\x1f[\x8b\x9d]", "a gzip file", _PIPE("gunzip -c")),
    (rb"\x28\xb5\x2f\xfd|[\x50-\x5f]\x2a\x4d\x18", "a zstd file", _PIPE("zstd -dc")),
    (rb"BZh[1-9](1AY&SY|\x17rE8P)", "a bzip2 file", _PIPE("bzip2 -dc")),
    (rb"\xfd7zXZ|\x5d\0\0", "an xz file", _PIPE("xz -dc")),
    (rb"\x04\x22\x4d\x18|\x02\x21\x4c\x18", "an lz4 file", _PIPE("lz4 -dc")),
    (rb"x[\x01\x9c]", "a zlib file", _PIPE("pigz -dc")),
    (rb"7z\xbc\xaf", "a 7z file", _PIPE("7z x -so")),
    (rb"[^\n]{100}.{157}ustar(\0| +\0)", "a tar file", _PIPE("tar -xOf")),
    (rb"\xd0\xcf\x11\xe0", "a workbook or other Office document", _SAVE),
    (
        rb"PK\x03\x04.{26}(\[Content_Types]|_rels/|docProps/|xl/|mimetype)",
        "a workbook or other Office document",
        _SAVE,
    ),
    (rb"PK(\x03\x04|\x05\x06|\x07\x08)", "a zip file", _PIPE("unzip -p")),
    (rb"%PDF-\d|\x89PNG|\xff\xd8\xff", "a PDF or an image", "extract its text"),
)
# These only choose the advice. Without an option, no input is decoded as UTF-16 or UTF-32.
_MARKS: Final = (
    (rb"\xff\xfe\0\0|\0\0\xfe\xff", "UTF-32", _ENCODING("utf-32")),
    (rb"\xff\xfe|\xfe\xff", "UTF-16", _ENCODING("utf-16")),
)


def check_start(name: str, start: bytes, encoding: str | None = None) -> None:
    """Raise UnknownOption if an input starts as a binary format does, or with the BOM of another encoding."""
    codec = codecs.lookup(encoding or "utf-8").name
    if start.startswith(codecs.BOM_UTF8) and not codec.startswith("utf-8"):
        raise UnknownOption(f"{name}: the file starts with the byte order mark of UTF-8: omit --encoding")
    for signature, kind, advice in _FORMATS + (() if codec.startswith(("utf-16", "utf-32")) else _MARKS):
        if re.match(signature, start, re.DOTALL):
            raise _refusal(name, kind, advice)


def checked(name: str, chunks: Chunks, encoding: str | None) -> Chunks:
    """Pass chunks on, after check_start() with as much of the start as has arrived."""
    start = b""
    for chunk in chunks:
        if chunk and len(start) < START_BYTES:
            check_start(name, start := start + chunk[:START_BYTES], encoding)
        yield chunk


def check_no_nulls(name: str, text: bytes) -> None:
    """Raise UnknownOption if the start of a text has a null byte, as nearly all other binary formats do."""
    if b"\0" in text[:START_BYTES]:
        advice = r"for UTF-16 pass --encoding utf-16-le, for null-separated records -D '\0', for bytes --raw"
        raise _refusal(name, "binary data with null bytes", advice)


def check_file(path: str, encoding: str | None = None) -> None:
    """Check the start of a regular file. A pipe is left unread, since it can be read only once."""
    if os.path.isfile(path):
        with open(path, "rb", buffering=0) as file:
            start = file.read(START_BYTES)
            file.seek(-len(start), os.SEEK_CUR)  # on macOS, /dev/stdin shares its position
        check_start(path, start, encoding)


def _refusal(name: str, kind: str, advice: str) -> UnknownOption:
    return UnknownOption(
        f"{name}: expected lines, got {kind}; {advice}; to store it as one record, use "
        "`quorumlog produce --whole`"
    )
