"""The checks that Log.open makes before it creates a file or a directory.

They refuse only what could not work. An odd value with which a release ran, such as a float for
`reserve_bytes`, stays valid.
"""

from __future__ import annotations

from numbers import Integral, Real
from pathlib import Path

from quorumlog.storage.disk.files import FileSystem
from quorumlog.storage.errors import Corrupt, IsNodeDirectory
from quorumlog.storage.format import (
    CLUSTER_ID_BYTES,
    DIRECTORY_ID_BYTES,
    MAX_GROUP,
    NODE_ID_MAGIC,
    NODE_ID_NAME,
)
from quorumlog.storage.format.manifest import NAME as MANIFEST_NAME
from quorumlog.storage.format.manifest import LogIdentity
from quorumlog.storage.lifecycle.log_options import LogOptions


def check_arguments(identity: LogIdentity, files: FileSystem, options: LogOptions) -> None:
    """Raise TypeError or ValueError for arguments with which no log can be written and opened again."""
    _check_type("identity", identity, LogIdentity, "a LogIdentity")
    _check_id("identity.cluster_id", identity.cluster_id, CLUSTER_ID_BYTES)
    if identity.directory_id != b"":  # empty means none, like NO_DIRECTORY
        _check_id("identity.directory_id", identity.directory_id, DIRECTORY_ID_BYTES)
    _check_type("identity.group", identity.group, Integral, "an int")
    if not 0 <= identity.group <= MAX_GROUP:
        raise ValueError(f"identity.group: expected 0 to {MAX_GROUP}, got {identity.group}")
    if not hasattr(files, "make_directory"):
        raise TypeError(f"files: expected a FileSystem, got {type(files).__name__}; pass options as options=")
    _check_type("options", options, LogOptions, "a LogOptions")
    _check_type("options.segment_bytes", options.segment_bytes, Integral, "an int")
    _check_type("options.segment_entries", options.segment_entries, Integral, "an int")
    _check_type("options.index_bytes", options.index_bytes, Real, "a number")


def check_directory(files: FileSystem, directory: Path, *, create: bool) -> None:
    """Raise IsNodeDirectory or Corrupt if `directory` has no log, and none may be created there.

    An existing log always passes, even in a node's directory: releases up to 0.5.0 could create one there.
    """
    if files.exists(directory / MANIFEST_NAME):
        return
    if _belongs_to_node(files, directory):
        raise IsNodeDirectory(
            f"{directory}: this is the data directory of a node or an embedded log, not of a storage Log; "
            f"to append and read records, use quorumlog.open({str(directory)!r}) for an embedded log, or "
            "connect to the node with quorumlog.Client"
        )
    if not create:
        raise Corrupt(MANIFEST_NAME, 0, None, "the file is missing, but the directory was used before")


def _belongs_to_node(files: FileSystem, directory: Path) -> bool:
    if not files.exists(directory / NODE_ID_NAME):
        return False
    try:
        start = files.open(directory / NODE_ID_NAME, writable=False).pread(len(NODE_ID_MAGIC), 0)
    except OSError:  # a node's would be a readable file
        return False
    return start == NODE_ID_MAGIC


def _check_id(field: str, value: bytes, size: int) -> None:
    _check_type(field, value, (bytes, bytearray), f"{size} bytes")
    if len(value) != size:
        raise ValueError(f"{field}: expected {size} bytes, such as uuid.uuid4().bytes, got {len(value)}")


def _check_type(field: str, value: object, allowed: type | tuple[type, ...], expected: str) -> None:
    if not isinstance(value, allowed):
        raise TypeError(f"{field}: expected {expected}, got {type(value).__name__}")
