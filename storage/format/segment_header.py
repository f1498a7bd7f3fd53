"""The immutable header fields in the first page of a segment's log file."""

from __future__ import annotations

from dataclasses import dataclass

from quorumlog.proto.checksum import crc32c, masked
from quorumlog.storage.errors import Corrupt, UnknownVersion
from quorumlog.storage.format import (
    SEGMENT_HEADER,
    SEGMENT_HEADER_BYTES,
    SEGMENT_MAGIC,
    SUM,
    VERSION,
)
from quorumlog.storage.format.manifest import LogIdentity


@dataclass(frozen=True, slots=True)
class SegmentHeader:
    """A segment's first Raft index, and the term and hash of the entry before it. Equal on all replicas."""

    base: int  # raft index of the first entry
    previous_term: int  # of entry base - 1
    previous_chain: int  # of entry base - 1
    previous_base: int  # of the segment before; 0: this is the log's first ever
    ordinal: int  # 1 for the log's first segment; so a missing file is noticed by counting
    generation: int = 0  # grows when the cleaner rewrites the segment

    def encode(self, identity: LogIdentity) -> bytes:
        """Serialize the header's fields, followed by their checksum."""
        fields = SEGMENT_HEADER.pack(
            SEGMENT_MAGIC,
            VERSION,
            0,
            SEGMENT_HEADER_BYTES,
            identity.cluster_id,
            identity.group,
            self.generation,
            self.base,
            self.previous_term,
            self.previous_chain,
            self.previous_base,
            self.ordinal,
        )
        return fields + SUM.pack(masked(crc32c(fields)))

    @classmethod
    def decode(cls, page: bytes, identity: LogIdentity, base: int, name: str) -> SegmentHeader:
        """Parse and verify a segment's first page. Raises Corrupt, UnknownVersion or WrongIdentity."""
        if len(page) < SEGMENT_HEADER_BYTES:
            raise Corrupt(name, 0, None, f"header: expected {SEGMENT_HEADER_BYTES} bytes, got {len(page)}")
        fields = SEGMENT_HEADER.unpack_from(page)
        magic, version, _, _, cluster_id, group, generation, stated_base, term, chain, previous, ordinal = (
            fields
        )
        (stated,) = SUM.unpack_from(page, SEGMENT_HEADER.size)
        actual = masked(crc32c(page[: SEGMENT_HEADER.size]))
        if magic != SEGMENT_MAGIC or stated != actual:
            reason = (
                f"header: invalid magic or checksum: magic {magic!r}, expected crc {stated:#010x}, got "
                f"{actual:#010x}"
            )
            raise Corrupt(name, 0, None, reason)
        if version != VERSION:
            raise UnknownVersion(f"{name}: version: expected {VERSION}, got {version}")
        identity.check(cluster_id, group, name)
        if stated_base != base:
            raise Corrupt(name, 0, None, f"header: first index: expected {base}, got {stated_base}")
        return cls(base, term, chain, previous, ordinal, generation)
