"""Manifest: a small file with the identity and the start of a log, always replaced as a whole.

It stores the data directory's id, as the files `node-id` and `term` do. If the three ids differ, or only some
of these files exist, the directory is treated as corrupt rather than new
(docs/internals/decisions/replication.md).
"""

from __future__ import annotations

from dataclasses import dataclass, replace

from quorumlog.proto.checksum import crc32c, masked
from quorumlog.storage.errors import Corrupt, UnknownVersion, WrongIdentity
from quorumlog.storage.format import (
    DIRECTORY_ID_BYTES,
    INSTALLING,
    MANIFEST,
    MANIFEST_1,
    MANIFEST_BYTES,
    MANIFEST_MAGIC,
    MANIFEST_VERSION,
    SUM,
    first_chain,
)

NAME = "manifest"
NO_DIRECTORY = bytes(DIRECTORY_ID_BYTES)  # of a manifest that names none


@dataclass(frozen=True, slots=True)
class LogIdentity:
    """Identifies a log by its 16-byte cluster id and its Raft group number, which is always 0 so far.

    If `directory_id` is not empty, the log must also belong to the data directory with that id.
    """

    cluster_id: bytes
    group: int = 0
    directory_id: bytes = NO_DIRECTORY

    def check(self, cluster_id: bytes, group: int, name: str) -> None:
        """Raise WrongIdentity if a file belongs to another cluster or group."""
        if (cluster_id, group) != (self.cluster_id, self.group):
            raise WrongIdentity(
                f"{name}: expected cluster {self.cluster_id.hex()}, group {self.group}; "
                f"got cluster {cluster_id.hex()}, group {group}"
            )


@dataclass(frozen=True, slots=True)
class Manifest:
    """Records where the log starts: its first segment, and the term and hash of the entry before it."""

    first_base: int
    first_ordinal: int
    previous_term: int
    previous_chain: int
    is_installing: bool = False  # a new log is replacing this one (installation.py)
    data_first: int = 0  # reserved
    directory_id: bytes = NO_DIRECTORY  # as read from the file; a known id replaces it

    def installed(self) -> Manifest:
        """Return a copy of this manifest that marks the snapshot installation as finished."""
        return replace(self, is_installing=False)

    @classmethod
    def initial(cls, identity: LogIdentity) -> Manifest:
        """Return the manifest of a new log, in which entry 1 follows index 0 and term 0."""
        return cls(1, 1, 0, first_chain(identity.cluster_id, identity.group))

    def encode(self, identity: LogIdentity) -> bytes:
        """Serialize the manifest, with its checksum."""
        fields = MANIFEST.pack(
            MANIFEST_MAGIC,
            MANIFEST_VERSION,
            INSTALLING if self.is_installing else 0,
            MANIFEST_BYTES,
            identity.cluster_id,
            identity.group,
            self.first_ordinal,
            self.first_base,
            self.previous_term,
            self.previous_chain,
            self.data_first,
            self.directory_id if identity.directory_id == NO_DIRECTORY else identity.directory_id,
        )
        return fields + SUM.pack(masked(crc32c(fields)))

    @classmethod
    def decode(cls, data: bytes, identity: LogIdentity) -> Manifest:
        """Parse and verify a manifest file. Raises Corrupt, UnknownVersion or WrongIdentity."""
        is_first_version = len(data) == MANIFEST_1.size + SUM.size
        layout = MANIFEST_1 if is_first_version else MANIFEST
        if len(data) != layout.size + SUM.size:
            raise Corrupt(NAME, 0, None, f"size: expected {MANIFEST_BYTES}, got {len(data)}")
        magic, version, flags, _, cluster_id, group, ordinal, base, term, chain, *more = layout.unpack_from(
            data
        )
        (stated,) = SUM.unpack_from(data, layout.size)
        actual = masked(crc32c(data[: layout.size]))
        if magic != MANIFEST_MAGIC or stated != actual:
            raise Corrupt(
                NAME,
                0,
                None,
                (
                    f"invalid magic or checksum: magic {magic!r}, expected crc {stated:#010x}, got "
                    f"{actual:#010x}"
                ),
            )
        expected = 1 if is_first_version else MANIFEST_VERSION
        if version != expected:
            raise UnknownVersion(f"{NAME}: version: expected {expected}, got {version}")
        if flags & ~INSTALLING:
            raise UnknownVersion(f"{NAME}: unknown flags: expected 0 or {INSTALLING}, got {flags}")
        identity.check(cluster_id, group, NAME)
        data_first, directory_id = more or (0, NO_DIRECTORY)
        if directory_id != identity.directory_id and NO_DIRECTORY not in (
            directory_id,
            identity.directory_id,
        ):
            reason = f"directory id: expected {identity.directory_id.hex()}, got {directory_id.hex()}"
            raise Corrupt(NAME, 0, None, reason)
        return cls(base, ordinal, term, chain, bool(flags & INSTALLING), data_first, directory_id)
