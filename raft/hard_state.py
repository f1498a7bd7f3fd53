"""The file that holds the current term and vote (Raft's hard state), which must survive every crash.

    0   8  magic "QLTERM\\0\\0"
    8   2  u16 format version, 3
    10  2  u16 size of the vote in bytes (0: no vote)
    12  8  u64 term
    20  16 id of the data directory, as in its node-id and manifest files
    36  8  u64 incarnation: the number of process starts in the upper half, a random number in the lower
    44  16 this file's inode (u64) and creation time (u64 ns), to detect a copy; zeros if unknown
    60  n  the node voted for in that term, UTF-8
    ..  1  u8 0: may not vote yet (see membership.py), 1: may vote, 2: stale
    ..  4  u32 masked crc32c of all preceding bytes

Version 2 has no directory id. Version 1 also lacks the voter byte, and implies 1. If the file is missing,
unreadable or from another directory, the node refuses to start, because it could vote twice.

A *stale* directory has lost entries or votes that it acknowledged to a peer. No node opens it again.

Each save replaces the whole file: temporary file, fsync, rename, directory fsync. In a running node the disk
worker does that (syncer.py), while messages (outbox.py) and appends wait.

A full disk must neither lose a vote nor end the process. So `prepare` preallocates spare files,
`term.spare-N.tmp`. If even that fails, the replica drops messages that would need a save.
"""

from __future__ import annotations

import struct
from collections.abc import Callable
from dataclasses import dataclass, replace
from functools import partial
from pathlib import Path
from threading import Lock
from typing import Final

from quorumlog.proto.checksum import crc32c, masked
from quorumlog.raft.base.errors import CorruptHardState, StaleDirectory
from quorumlog.raft.config import NODE_ID_BYTES_MAX
from quorumlog.storage.disk.files import NO_SPACE_ERRORS, FileSystem, read_file, write_all
from quorumlog.storage.disk.procedure import DiskSteps, Procedure
from quorumlog.storage.disk.stamp import NO_STAMP, Stamp
from quorumlog.storage.errors import NoSpace, SyncFailed
from quorumlog.storage.format.manifest import NO_DIRECTORY

MAGIC: Final = b"QLTERM\0\0"
FORMAT_VERSION: Final = 3
_HEAD: Final = struct.Struct("<8sHHQ")
_DIRECTORY: Final = struct.Struct("<16sQ16s")
_VOTER: Final = 1
_FORGOTTEN: Final = 2
_CRC: Final = struct.Struct("<I")
# Files that are preallocated while there is disk space. A vote may arrive while a new term is being saved.
SPARES: Final = 2
SPARE_BYTES: Final = 4096


@dataclass(frozen=True, slots=True)
class Saved:
    """The content of the file that persists a node's Raft term and vote."""

    term: int = 0
    vote: str | None = None
    voter: bool = False
    directory_id: bytes = NO_DIRECTORY
    incarnation: int = 0
    forgotten: bool = False
    stamp: Stamp = NO_STAMP  # which file it was written to

    def encode(self) -> bytes:
        """Serialize the term and vote as the content of the `term` file."""
        name = (self.vote or "").encode()
        assert len(name) <= NODE_ID_BYTES_MAX
        head = _HEAD.pack(MAGIC, FORMAT_VERSION, len(name), self.term)
        directory = _DIRECTORY.pack(self.directory_id, self.incarnation, self.stamp.encode())
        body = head + directory + name + bytes([_FORGOTTEN if self.forgotten else self.voter])
        return body + _CRC.pack(masked(crc32c(body)))

    @classmethod
    def decode(cls, path: Path, content: bytes) -> Saved:
        """Parse `content`, the bytes of the term file at `path`. Raises CorruptHardState."""
        if len(content) < _HEAD.size + _CRC.size:
            raise CorruptHardState(
                f"{path}: file too short: {len(content)} bytes, at least {_HEAD.size + _CRC.size} expected"
            )
        body, crc = content[: -_CRC.size], _CRC.unpack(content[-_CRC.size :])[0]
        if crc != masked(crc32c(body)):
            raise CorruptHardState(f"{path}: checksum is {masked(crc32c(body)):08x}, the file says {crc:08x}")
        magic, version, size, term = _HEAD.unpack_from(body)
        if magic != MAGIC or version not in (1, 2, FORMAT_VERSION):
            raise CorruptHardState(
                f"{path}: unknown format: magic {magic!r} version {version}; expected {MAGIC!r} "
                f"version {FORMAT_VERSION} or older"
            )
        start = _HEAD.size + (_DIRECTORY.size if version == FORMAT_VERSION else 0)
        flags = 0 if version == 1 else 1
        if len(body) != start + size + flags:
            raise CorruptHardState(
                f"{path}: wrong size: {len(body)} bytes before the checksum, expected {start + size + flags}"
            )
        try:
            vote = body[start : start + size].decode() or None
        except UnicodeDecodeError as error:
            raise CorruptHardState(f"{path}: the saved Raft vote is not a valid node id: {error}") from error
        voter = version == 1 or body[-1] == _VOTER
        if version != FORMAT_VERSION:
            return cls(term, vote, voter)
        directory_id, incarnation, stamp = _DIRECTORY.unpack_from(body, _HEAD.size)
        forgotten = body[-1] == _FORGOTTEN
        return cls(term, vote, voter, directory_id, incarnation, forgotten, Stamp.decode(stamp))


class HardState:
    """Raft's persistent term and vote. The attributes change at once, and `saving` makes them durable.

    - The term never decreases, and the vote is set at most once per term.
    - Unless `is_saved`, nothing that relies on the attributes may leave this process or reach the log.
    """

    def __init__(self, files: FileSystem, path: Path, directory_id: bytes, *, is_new: bool) -> None:
        """Read the file at `path`, or create it if the data directory is new.

        Raises CorruptHardState if it is unreadable, another directory's, or missing and not new. Also raises
        StaleDirectory, NoSpace or SyncFailed.
        """
        self.files = files
        self.path = path
        self.incarnation = 0
        self.copied = ""  # why the file is a copy of the one that was written; empty: it is that one
        self._directory_id = directory_id
        self._spares = [path.with_name(f"{path.name}.spare-{number}.tmp") for number in range(SPARES)]
        self._ready: list[Path] = []
        self._in_use: Path | None = None  # the spare that is being written
        self._renaming = Lock()
        self._is_forgotten = False
        self.term = 0
        self.vote: str | None = None
        self.voter = False
        self.is_saved = True
        self.on_changed: Callable[[], None] = lambda: None
        saved = load(files, path, directory_id, is_new=is_new)
        if saved is not None:
            if saved.forgotten:
                raise StaleDirectory(
                    f"{path}: the directory is stale: it has lost log entries or votes that this node "
                    "had acknowledged to its peers"
                )
            self.term, self.vote, self.voter = saved.term, saved.vote, saved.voter
            self.incarnation = saved.incarnation
            found = files.open(path, writable=False).stamp()
            if saved.stamp.differs(found):
                self.copied = f"the identity of the file {path.name} changed from {saved.stamp} to {found}"
        self.saved_term = self.term
        if saved is None or saved.directory_id != directory_id:
            self.save()

    def change(self, term: int, vote: str | None) -> None:
        """Set the term and vote."""
        assert term >= self.term, f"the term must not decrease, but would go from {self.term} to {term}"
        assert term > self.term or self.vote in (None, vote), (
            f"a node may vote once per term, but this node cast a second vote in term {term}"
        )
        assert vote is None or self.voter, f"only a voter may vote, but this non-voter voted in term {term}"
        if (term, vote) != (self.term, self.vote):
            self.term, self.vote, self.is_saved = term, vote, False
            self.on_changed()

    def become_voter(self) -> None:
        """Allow this node to vote in elections."""
        if not self.voter:
            self.voter, self.is_saved = True, False
            self.on_changed()

    def save(self) -> None:
        """Like `saving`, but block until it is done."""
        Procedure(self.saving()).finish()

    def saving(self) -> DiskSteps:
        """Make the attributes durable as they are now. Raises NoSpace with the file unchanged, SyncFailed."""
        saved = self._as_saved()
        spare = self._in_use = self._ready.pop() if self._ready else None
        path = spare or self.path.with_name(f"{self.path.name}.tmp")
        try:
            yield partial(self._write, saved, path, create=spare is None)
            yield partial(self._put_in_place, path)
        finally:
            self._in_use = None
        self.saved_term, self.is_saved = saved.term, saved == self._as_saved()

    def adopt(self, directory_id: bytes) -> None:
        """Save a new data directory id beside the term and vote. Raises NoSpace or SyncFailed."""
        self._directory_id = directory_id
        self.save()

    def begin_life(self, drawn: int) -> None:
        """Save a new incarnation number, which lets peers tell this process from earlier ones.

        `drawn` supplies its low 32 bits. On a full disk the previous number is kept. Raises SyncFailed.
        """
        before, self.incarnation = self.incarnation, ((self.incarnation >> 32) + 1 << 32) | drawn
        try:
            try:
                self.save()
            except NoSpace:
                self.prepare(1)  # an earlier process may have left a spare
                self.save()
        except NoSpace:
            self.incarnation = before

    def forget(self) -> None:
        """Durably record that this data directory has lost data, so no node opens it again.

        It blocks, and overrides a save that is in flight. Raises SyncFailed.
        """
        with self._renaming:
            self._is_forgotten = True
        spare = self._ready.pop() if self._ready else None
        path = spare or self.path.with_name(f"{self.path.name}.stale.tmp")
        try:
            self._write(replace(self._as_saved(), forgotten=True), path, create=spare is None)
            self._rename(path)
        except NoSpace as error:
            raise SyncFailed(f"cannot record that this data directory has lost data: {error}") from error
        self.voter = False

    @property
    def is_prepared(self) -> bool:
        """Whether a new term and a vote can be saved even on a full disk."""
        return len(self._ready) == SPARES

    def prepare(self, needed: int = SPARES) -> None:
        """Preallocate spare files, so that the term or vote can be saved `needed` times on a full disk.

        It needs no fsync. Raises NoSpace, in which case the caller must not change the term or vote, or
        SyncFailed.
        """
        if len(self._ready) >= needed:
            return  # at once: elections wait for this
        problem: NoSpace | None = None
        for path in self._spares:
            if path not in self._ready and path != self._in_use:
                try:
                    self._make_spare(path)
                    self._ready.append(path)
                except NoSpace as error:
                    problem = error
        if problem is not None and len(self._ready) < needed:
            raise problem

    def _as_saved(self) -> Saved:
        return Saved(self.term, self.vote, self.voter, self._directory_id, self.incarnation)

    def _make_spare(self, path: Path) -> None:
        try:
            # Keep the space of a file that an earlier process left: it might not be available again.
            self.files.open(path, create=not self.files.exists(path)).allocate(0, SPARE_BYTES)
        except OSError as error:
            raise self._translated(error) from error

    def _write(self, saved: Saved, path: Path, *, create: bool) -> None:
        """Write and fsync a temporary file. Into a preallocated one, that works on a full disk."""
        try:
            file = self.files.open(path, create=create)
            data = replace(saved, stamp=file.stamp()).encode()
            write_all(file, data, 0)
            if not create:
                file.truncate(len(data))
        except OSError as error:
            raise self._translated(error) from error
        try:
            file.fsync()
        except OSError as error:
            raise SyncFailed(f"{self.path}: {error}") from error

    def _put_in_place(self, path: Path) -> None:
        with self._renaming:
            if not self._is_forgotten:
                self._rename(path)

    def _rename(self, path: Path) -> None:
        try:
            self.files.rename(path, self.path)
        except OSError as error:
            raise self._translated(error) from error
        try:
            self.files.sync_directory(self.path.parent)
        except OSError as error:
            raise SyncFailed(f"{self.path}: {error}") from error

    def _translated(self, error: OSError) -> NoSpace | SyncFailed:
        if error.errno in NO_SPACE_ERRORS:
            return NoSpace(f"{self.path}: {error}")
        return SyncFailed(f"{self.path}: {error}")


def load(files: FileSystem, path: Path, directory_id: bytes, *, is_new: bool) -> Saved | None:
    """Read a data directory's term file. Return None if the directory is new and has none yet.

    With NO_DIRECTORY, the file's directory id is not checked. Raises CorruptHardState.
    """
    content = read_file(files, path)
    if content is None:
        if not is_new:
            raise CorruptHardState(
                f"{path} is missing from a used data directory: without it, this node could vote twice"
            )
        return None
    saved = Saved.decode(path, content)
    if directory_id != NO_DIRECTORY and saved.directory_id not in (NO_DIRECTORY, directory_id):
        raise CorruptHardState(
            f"{path}: belongs to directory {saved.directory_id.hex()}, not to this data directory, "
            f"whose id is {directory_id.hex()}"
        )
    return saved
