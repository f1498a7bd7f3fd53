"""What the parts of a key index have in common, in memory and in files."""

from __future__ import annotations

from collections.abc import Iterator, Mapping, Sequence
from typing import Final, NamedTuple, Protocol

from quorumlog.storage.keys.spans import OFFSET_BITS, Spans

# The hash of a batch that cannot be decoded. It is a candidate for every key, so that reads report it.
UNREADABLE: Final = 0xFFFFFFFF


class Origin(NamedTuple):
    """When a part's records were read, in Raft indexes. Later changes of the topic may be missing from it."""

    first_index: int
    last_index: int
    erased_through: int  # it has no entry of a record that was redacted up to here

    def joined(self, other: Origin) -> Origin:
        return Origin(min(self[0], other[0]), max(self[1], other[1]), min(self[2], other[2]))


class Part(Protocol):
    spans: Spans  # the positions that it covers
    origin: Origin
    has_unreadable: bool

    def between(self, hashed: int, span: range, limit: int, *, reverse: bool = False) -> Sequence[int]:
        """Return the first positions of a hash in `span`, or with `reverse` the last ones, ascending."""


def find_in(
    part: Part, hashed: int, wanted: Mapping[int, range], limit: int, *, reverse: bool
) -> Iterator[tuple[int, Sequence[int]]]:
    """Yield the result of `between` for each wanted partition, which maps to a range of positions.

    It visits only the partitions that have the hash, and that is usually one of many.
    """
    start, stop = 0, 1 << 64
    while found := part.between(hashed, range(start, stop), 1):
        partition = found[0] >> OFFSET_BITS
        if span := wanted.get(partition):
            yield partition, part.between(hashed, span, limit, reverse=reverse)
        start = partition + 1 << OFFSET_BITS
