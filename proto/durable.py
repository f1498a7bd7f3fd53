"""Helpers to fsync small files and their directories. The log's own files use the storage package instead."""

from __future__ import annotations

import os
from typing import IO, Any


def sync_file(file: IO[Any]) -> None:
    """Flush an open file and sync it to disk. Raises OSError."""
    file.flush()
    os.fsync(file.fileno())


def sync_name(path: str | os.PathLike[str]) -> None:
    """Sync the parent directory, so that creating or renaming `path` is durable. Raises OSError."""
    directory = os.open(os.path.dirname(path) or ".", os.O_RDONLY)
    try:
        os.fsync(directory)
    finally:
        os.close(directory)
