"""The file `confirmed`: the highest term and entry that each peer's data directory has acknowledged.

    0   8  magic "QLCONF" and two zero bytes
    8   2  u16 format version, 1
    10  2  0
    12  4  u32 size of the Confirmations message
    16  16 this file's u64 inode and u64 birth time in ns, to detect a copy; zeros if unknown
    32  n  Confirmations message (proto/peer.proto)
    ..  4  u32 masked crc32c of all preceding bytes

A node uses this history to detect a peer whose data directory was rolled back. If the file is missing or
corrupt, the history starts empty. The file is rewritten when a new segment begins, and when a peer connects
after a restart or with a new directory. So it lags by at most one segment.
"""

from __future__ import annotations

import logging
import math
import struct
from functools import partial
from pathlib import Path
from typing import Final

from google.protobuf.message import DecodeError

from quorumlog.proto.checksum import crc32c, masked
from quorumlog.proto.peer_pb2 import Confirmations as Message
from quorumlog.proto.peer_pb2 import Confirmed
from quorumlog.raft.base.errors import fail
from quorumlog.raft.context import ReplicaContext
from quorumlog.raft.maintenance.confirmations import Confirmations
from quorumlog.storage.disk.files import NO_SPACE_ERRORS, FileSystem, read_file, replace_file
from quorumlog.storage.disk.stamp import NO_STAMP, Stamp
from quorumlog.storage.errors import NoSpace, SyncFailed

logger = logging.getLogger(__name__)


NAME: Final = "confirmed"
MAGIC: Final = b"QLCONF\0\0"
FORMAT_VERSION: Final = 1
_HEAD: Final = struct.Struct("<8sHHI16s")
_CRC: Final = struct.Struct("<I")


def load(files: FileSystem, path: Path) -> list[Confirmed]:
    """Read the highest term and entry that each peer acknowledged; [] for a missing or corrupt file."""
    content = read_file(files, path)
    if content is None:
        return []
    try:
        return decode(content)[0]
    except ValueError as error:
        logger.warning("%s: %s: discarding the saved history of peers' acknowledgements", path, error)
        return []


def restamp(files: FileSystem, path: Path) -> None:
    """Update the inode stored in the `confirmed` file, to accept a copy of it. Raises OSError, SyncFailed."""
    if files.exists(path):
        replace_file(files, path, partial(encode, load(files, path)))


def why_copied(files: FileSystem, path: Path) -> str:
    """Return a message if the file's inode is not the one stored in it, which reveals a copy; else ""."""
    content = read_file(files, path)
    if content is None:
        return ""
    try:
        said = decode(content)[1]
    except ValueError:
        return ""
    found = files.open(path, writable=False).stamp()
    evidence = f"the identity of the file {path.name} changed from {said} to {found}"
    return evidence if said.differs(found) else ""


def encode(confirmed: list[Confirmed], stamp: Stamp = NO_STAMP) -> bytes:
    """Serialize the peers' acknowledgement history, with a header and a checksum."""
    body = Message(confirmed=confirmed).SerializeToString(deterministic=True)
    content = _HEAD.pack(MAGIC, FORMAT_VERSION, 0, len(body), stamp.encode()) + body
    return content + _CRC.pack(masked(crc32c(content)))


def decode(content: bytes) -> tuple[list[Confirmed], Stamp]:
    """Parse the file of what each peer acknowledged; also return its recorded inode. Raises ValueError."""
    if len(content) < _HEAD.size + _CRC.size:
        raise ValueError(f"file too short: {len(content)} bytes, at least {_HEAD.size + _CRC.size} expected")
    (stated,) = _CRC.unpack(content[-_CRC.size :])
    actual = masked(crc32c(content[: -_CRC.size]))
    magic, version, _, size, stamp = _HEAD.unpack_from(content)
    if (magic, version) != (MAGIC, FORMAT_VERSION) or stated != actual:
        raise ValueError(
            f"bad header or checksum: magic {magic!r}, version {version}, stated crc {stated:#010x}, "
            f"computed crc {actual:#010x}"
        )
    body = content[_HEAD.size : -_CRC.size]
    if len(body) != size:
        raise ValueError(f"expected a body of {size} bytes, as the file's header says, but found {len(body)}")
    try:
        return list(Message.FromString(body).confirmed), Stamp.decode(stamp)
    except DecodeError as error:
        raise ValueError("the file's body cannot be parsed as the protobuf message Confirmations") from error


RETRY_S: Final = 1.0  # after the disk was full


class ConfirmationWriter:
    """Loads the peers' acknowledgement history at startup, and saves it to disk in a worker thread."""

    def __init__(self, context: ReplicaContext, confirmations: Confirmations) -> None:
        self.busy = False
        self._confirmations = confirmations
        self._log = context.log
        self._files = context.hard_state.files
        self._path = context.hard_state.path.with_name(NAME)
        self._worker = context.host.seal_worker
        self._clock = context.host.clock
        self._base = 0  # of the log's last segment at the newest write; 0: this process has not written yet
        self._retry_at = 0.0
        self._lacks_space = False
        confirmations.take(load(self._files, self._path))
        confirmations.is_urgent = False

    def deadline(self) -> float:
        """Return when the peers' acknowledgement history must next be saved."""
        is_needed = self._confirmations.is_urgent or self._log.bases[-1] != self._base
        return self._retry_at if is_needed and not self.busy else math.inf

    def tick(self, now: float) -> None:
        """Start saving the peers' acknowledgement history in the worker thread."""
        base = self._log.bases[-1]
        self.busy = True
        self._confirmations.is_urgent = False
        write = partial(self._write, self._confirmations.to_wire())
        self._worker.submit(write, partial(self._done, base))

    def _write(self, confirmed: list[Confirmed]) -> None:
        try:
            replace_file(self._files, self._path, partial(encode, confirmed))
        except OSError as error:
            if error.errno in NO_SPACE_ERRORS:
                raise NoSpace(f"{self._path}: {error}") from error
            raise SyncFailed(f"{self._path}: {error}") from error

    def _done(self, base: int, error: BaseException | None) -> None:
        self.busy = False
        if isinstance(error, NoSpace):
            if not self._lacks_space:  # it tries again and again
                logger.warning("cannot save the history of peers' acknowledgements, will retry: %s", error)
            self._lacks_space = True
            self._confirmations.is_urgent = True
            self._retry_at = self._clock() + RETRY_S
        elif error is not None:
            fail(error)
        else:
            self._base = base
            self._lacks_space = False
