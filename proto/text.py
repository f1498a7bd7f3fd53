"""Users' text files, such as settings, keys and offsets: UTF-8, with or without a byte order mark (BOM)."""

from __future__ import annotations

import errno
import io
import os
from typing import IO, Any, Final

FILE_BYTES_MAX: Final = 16 << 20  # of a file that is read whole


class BadText(ValueError):
    """The content cannot be read; the message names the cause."""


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


def text_of(content: bytes) -> str:
    """Return the text of a file, with LF for every kind of line end. Raises BadText."""
    if b"\0" in content:  # UTF-16 without a BOM can be valid UTF-8
        raise BadText("the file contains null bytes, as UTF-16 does: save it as UTF-8")
    try:
        return io.TextIOWrapper(io.BytesIO(content), "utf-8-sig").read()
    except UnicodeDecodeError as error:
        line = error.object.count(b"\n", 0, error.start) + 1
        raise BadText(f"line {line} is not UTF-8: save the file as UTF-8") from None


def toml_of(content: bytes) -> dict[str, Any]:
    """Return the document in a TOML file. Raises BadText."""
    import tomllib

    try:
        return tomllib.loads(text_of(content))
    except RecursionError:
        raise BadText("the TOML document is nested too deeply") from None
    except ValueError as error:
        raise BadText(str(error)) from None


def toml_setting(key: str, value: object) -> str:
    """Return the TOML that assigns a value to a dotted key, such as `client.listen = "[::1]:9650"`."""
    import tomli_w

    section, dot, name = key.rpartition(".")
    return section + dot + tomli_w.dumps({name: value}).rstrip("\n")
