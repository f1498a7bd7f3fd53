"""Recognizes binary file formats by their first bytes, so that they are not cut into lines."""

from __future__ import annotations

import os
from typing import Final

from quorumlog.client.base.errors import UnknownOption

# Each has a control character, so no text starts with one. None has a line end, so a stream is recognized
# before its first line is complete, without waiting for more input.
_FORMATS: Final = (
    # The magic number, then the first Thrift field of a page header or of the footer.
    ((b"PAR1\x15",), "Parquet", "send its rows with producer.send_frame() in Python"),
    ((b"\x1f\x8b\x08",), "gzip", "use `gunzip -c FILE | quorumlog produce TOPIC`"),
    ((b"PK\x03\x04", b"PK\x05\x06", b"PK\x07\x08"), "zip", "use `unzip -p FILE | quorumlog produce TOPIC`"),
)
SIGNATURE_BYTES: Final = 5  # of the longest


def check_start(name: str, start: bytes) -> None:
    """Raise UnknownOption if an input starts with the signature of a binary format."""
    for signatures, kind, advice in _FORMATS:
        if start.startswith(signatures):
            raise UnknownOption(
                f"{name}: expected lines, got a {kind} file; {advice}, or store it as one record with "
                "`quorumlog produce --whole`"
            )


def check_file(path: str) -> None:
    """Check the start of a regular file. A pipe is left unread, since it can be read only once."""
    if os.path.isfile(path):
        with open(path, "rb", buffering=0) as file:
            start = file.read(SIGNATURE_BYTES)
            file.seek(-len(start), os.SEEK_CUR)  # on macOS, /dev/stdin shares its position
        check_start(path, start)
