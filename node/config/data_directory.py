"""The data directory of a node: its owner, its layout, and the check that no part is missing.

    <data>/node-id            text: format, node, cluster, directory, files, sum
    <data>/kafka-addresses    a cache of the Kafka listener (node/kafka/address_book.py)
    <data>/supported-level    since when the node supports its newest feature level (level_support.py)
    <data>/group-0/manifest   the identity of Raft group 0's log (storage.Log), with log/ beside it
    <data>/group-0/term       term and vote (raft.HardState)

The directory gets a random id when it is created. A node that lost its disk returns under its old name with a
new directory id, so its peers can tell that it has lost its votes.

A copy of the directory has the same id, but may lack entries that the node acknowledged later. To detect
copies, the files `term` and `confirmed` and the last segment store their own inode number and creation time
(storage/disk/stamp.py). A server refuses to start from a copy until `quorumlog accept-directory` is run. An
embedded log treats a copy as a separate log, and gives it a new id.

A directory that lost files must not pass for a new one, or the node would vote without entries that it has
acknowledged. So `node-id`, `manifest` and `term` all carry the directory's id, and `node-id` changes from
`files new` to `files complete` once the other two are durable. After that, a file that is missing or belongs
to another directory is corruption (docs/internals/decisions/replication.md).
"""

from __future__ import annotations

import logging
import os
import re
import secrets
from collections.abc import Callable
from dataclasses import dataclass
from pathlib import Path
from typing import Final

from quorumlog.proto.checksum import crc32c, masked
from quorumlog.raft.hard_state import HardState
from quorumlog.raft.maintenance import confirmation_file as recorder
from quorumlog.storage.disk.descriptor_reserve import ReservedFiles
from quorumlog.storage.disk.files import FileSystem, read_file, replace_file
from quorumlog.storage.disk.stamp import file_system_of
from quorumlog.storage.format import NODE_ID_NAME
from quorumlog.storage.format.manifest import NAME as MANIFEST_NAME
from quorumlog.storage.format.manifest import NO_DIRECTORY, LogIdentity
from quorumlog.storage.log import Log

logger = logging.getLogger(__name__)

FORMAT: Final = 2
DIRECTORY_ID_BYTES: Final = 16
NEW: Final = "new"
COMPLETE: Final = "complete"
ADOPTED: Final = "adopted"  # a copy whose files may still have the original directory's id
UNSAID: Final = "unsaid"  # format 1 has no such field
_NAME: Final = NODE_ID_NAME
_FORMAT: Final = re.compile(r"quorumlog node directory (\d+)\n")
_TEXTS: Final = {
    1: re.compile(r"quorumlog node directory 1\nnode (\S+)\ncluster (\S+)\ndirectory ([0-9a-f]{32})\n"),
    2: re.compile(
        r"quorumlog node directory 2\nnode (\S+)\ncluster (\S+)\ndirectory ([0-9a-f]{32})\n"
        r"files (new|complete|adopted)\nsum ([0-9a-f]{8})\n"
    ),
}


# Advice for a copy.
WHEN_COPIED: Final = (
    "an old copy lacks the node's latest acknowledgements and votes: remove the node from "
    "the cluster, empty its data directory and add it again. If you moved the directory "
    "after stopping the node, and the original no longer exists, run: quorumlog "
    "accept-directory PATH --because WHY"
)


class DirectoryRefused(Exception):
    """The directory belongs to another node or cluster."""


class DirectoryCopied(DirectoryRefused):
    """The data directory is a copy, so it may lack entries that were acknowledged after it was made."""


class DirectoryCorrupt(DirectoryRefused):
    """The directory is incomplete, or its identity is unreadable. The node must not run with it."""


@dataclass(frozen=True, slots=True)
class Identity:
    """The content of the `node-id` file: the directory's id, and the node and cluster that own it."""

    node: str
    cluster: str
    directory_id: bytes  # 16 bytes
    files: str  # NEW while the group's files are being created, then COMPLETE; or ADOPTED or UNSAID

    def encode(self) -> bytes:
        """Encode the identity as the content of the `node-id` file."""
        lines = (
            f"quorumlog node directory {FORMAT}",
            f"node {self.node}",
            f"cluster {self.cluster}",
            f"directory {self.directory_id.hex()}",
            f"files {self.files}",
        )
        text = "".join(f"{line}\n" for line in lines).encode()
        return text + b"sum %08x\n" % masked(crc32c(text))

    @classmethod
    def decode(cls, file: Path, content: bytes) -> Identity:
        """Parse a `node-id` file. Raises DirectoryRefused for a newer format, or DirectoryCorrupt."""
        text = content.decode("utf-8", errors="replace")
        first = _FORMAT.match(text)
        if first is not None and int(first[1]) not in _TEXTS:
            raise DirectoryRefused(f"{file} has format version {first[1]}; this release reads up to {FORMAT}")
        match = _TEXTS[int(first[1])].fullmatch(text) if first is not None else None
        if match is None:
            raise DirectoryCorrupt(f"{file}: not a valid node identity file: {text[:80]!r}")
        node, cluster, directory, *more = match.groups()
        if not more:
            return cls(node, cluster, bytes.fromhex(directory), UNSAID)
        found = cls(node, cluster, bytes.fromhex(directory), more[0])
        if found.encode() != content:
            raise DirectoryCorrupt(f"{file}: checksum mismatch")
        return found


@dataclass(slots=True)
class NodeDirectory:
    """An opened data directory."""

    path: Path
    identity: Identity
    files: FileSystem
    copied: str = ""  # why it is a copy, or empty; known once the hard state is open
    _state: HardState | None = None

    @property
    def directory_id(self) -> bytes:
        """The directory's 16-byte id."""
        return self.identity.directory_id

    @property
    def start_count(self) -> int:
        """How often any release has started on this directory; known once the hard state is open."""
        return self._state.incarnation >> 32 if self._state is not None else 0

    @property
    def group(self) -> Path:
        """The subdirectory that holds the Raft log, the term and the vote."""
        return self.path / "group-0"

    @property
    def is_complete(self) -> bool:
        """Whether the directory was fully initialized, in which case a missing file means data loss."""
        if self.identity.files == UNSAID:  # `term` was made last
            return self.files.exists(self.group / "term")
        return self.identity.files in (COMPLETE, ADOPTED)

    def log_identity(self, cluster_id: bytes) -> LogIdentity:
        """Return the ids that the log's files must carry to belong to this cluster and data directory."""
        return LogIdentity(cluster_id, 0, self._expected_id)

    @property
    def _expected_id(self) -> bytes:
        return NO_DIRECTORY if self.identity.files == ADOPTED else self.directory_id

    def open_hard_state(
        self,
        log: Log,
        make: Callable[..., HardState] = HardState,
        draw: Callable[[int], bytes] = secrets.token_bytes,
        *,
        refuse_copies: bool = True,
    ) -> HardState:
        """Open the file with the Raft term and vote, and mark a new data directory as fully initialized.

        `draw` returns random bytes. Raises DirectoryCopied, DirectoryCorrupt, raft's CorruptHardState (or
        StaleDirectory), storage's NoSpace or SyncFailed, OSError.
        """
        said = self.identity.files
        is_new = said == NEW or (said == UNSAID and log.last_index == 0)
        state = make(self.files, self.group / "term", self._expected_id, is_new=is_new)
        if said == NEW and (log.last_index or state.term):
            file = self.path / _NAME
            raise DirectoryCorrupt(
                f"{file}: this file is an old copy: it marks the directory as new, although data exists"
            )
        records = self.group / recorder.NAME
        self.copied = state.copied or log.recovery.copied or recorder.why_copied(self.files, records)
        if self.copied and refuse_copies:
            raise DirectoryCopied(f"{self.path} is a copy: {self.copied}; {WHEN_COPIED}")
        self._state = state
        if said == ADOPTED:
            self._name_files(log)
        elif said != COMPLETE:
            self._save(self.directory_id, COMPLETE)
        state.begin_life(int.from_bytes(draw(4), "little"))
        return state

    def accept(self, log: Log) -> None:
        """Make a copied data directory count as the original: keep its id, and store its files' new inodes.

        Raises OSError, storage's NoSpace or SyncFailed.
        """
        assert self._state is not None
        self._state.adopt(self.directory_id)
        recorder.restamp(self.files, self.group / recorder.NAME)
        log.restamp()
        self.copied = ""

    def adopt(self, log: Log, draw: Callable[[int], bytes] = secrets.token_bytes) -> None:
        """Give a copied data directory a new id of its own. Raises OSError, NoSpace or SyncFailed."""
        before = self.directory_id
        self._save(draw(DIRECTORY_ID_BYTES), ADOPTED)
        self._name_files(log)
        ids = before.hex(), self.directory_id.hex()
        logger.warning("%s is a copy of directory %s; assigned the new directory id %s", self.path, *ids)

    def _name_files(self, log: Log) -> None:
        log.adopt(self.directory_id)
        self.accept(log)
        self._save(self.directory_id, COMPLETE)

    def _save(self, directory_id: bytes, said: str) -> None:
        self.identity = Identity(self.identity.node, self.identity.cluster, directory_id, said)
        replace_file(self.files, self.path / _NAME, self.identity.encode())


def open_directory(
    path: Path,
    node_id: str,
    cluster: str,
    files: FileSystem | None = None,
    draw: Callable[[int], bytes] = secrets.token_bytes,
) -> NodeDirectory:
    """Open this node's directory, creating it if needed. `draw` returns random bytes.

    Raises DirectoryRefused if it belongs to another node or cluster, DirectoryCorrupt, OSError, storage's
    SyncFailed.
    """
    files = files or ReservedFiles()
    files.make_directory(path)
    content = read_file(files, path / _NAME)
    if content is None:
        return _create(path, node_id, cluster, files, draw)
    files.sync_directory(path)  # a killed process may have left the name only in the cache
    found = Identity.decode(path / _NAME, content)
    for field, ours, theirs in (("node", node_id, found.node), ("cluster", cluster, found.cluster)):
        if ours != theirs:
            raise DirectoryRefused(
                f"{path / _NAME}: {field}: configured as {ours}, but the directory belongs to {theirs}"
            )
    return NodeDirectory(path, found, files)


def why_copies_go_unnoticed(path: str | os.PathLike[str]) -> str:
    """Return why a node could not tell this data directory from a copy of it, or "" if it could."""
    try:
        descriptor = os.open(path, os.O_RDONLY)
    except OSError as error:
        return f"the directory cannot be opened: {error}"
    try:
        if file_system_of(descriptor) is None:
            return "the file system may not preserve inode numbers and creation times across a remount"
    finally:
        os.close(descriptor)
    return ""


def identity_of(path: Path) -> Identity:
    """Return the identity of an existing directory. Raises DirectoryRefused, OSError."""
    return Identity.decode(path / _NAME, (path / _NAME).read_bytes())


def _create(
    path: Path, node_id: str, cluster: str, files: FileSystem, draw: Callable[[int], bytes]
) -> NodeDirectory:
    group = path / "group-0"
    if any(files.exists(each) for each in (group, group / MANIFEST_NAME, group / "term")):
        # Generating a new id here would let a node forget which data it represents.
        raise DirectoryCorrupt(f"{path / _NAME}: missing identity file, though the directory holds data")
    directory = NodeDirectory(path, Identity(node_id, cluster, draw(DIRECTORY_ID_BYTES), NEW), files)
    directory._save(directory.directory_id, NEW)
    return directory
