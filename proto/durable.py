"""Durable writes of small files outside a log. Storage has its own, for which tests simulate power loss."""

from __future__ import annotations

import os
from typing import IO, Any


def sync_file(file: IO[Any]) -> None:
    """Make what was written to an open file durable, including what is still buffered. Raises OSError."""
    file.flush()
    os.fsync(file.fileno())


def sync_name(path: str | os.PathLike[str]) -> None:
    """Make it durable that a file or directory was created or renamed. Raises OSError."""
    directory = os.open(os.path.dirname(path) or ".", os.O_RDONLY)
    try:
        os.fsync(directory)
    finally:
        os.close(directory)
