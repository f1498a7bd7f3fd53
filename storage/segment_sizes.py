"""The sizes of the sealed log files and their total, which status and retention query frequently."""

from __future__ import annotations

from collections.abc import Mapping

from quorumlog.proto.invariants import checked


@checked
class SegmentSizes:
    """File sizes by base. One thread writes; any thread may read.

    - `total` is the sum of all sizes, and is read in constant time.
    """

    def __init__(self, sizes: Mapping[int, int]) -> None:
        self._sizes = dict(sizes)
        self.total = sum(self._sizes.values())

    def _check(self) -> None:
        assert self.total == sum(self._sizes.values()), "the total is not the sum of the sizes"

    def __getitem__(self, base: int) -> int:
        return self._sizes[base]

    def put(self, base: int, size: int) -> None:
        """Note the size of a segment's log file, in bytes."""
        self.total += size - self._sizes.get(base, 0)
        self._sizes[base] = size

    def remove(self, base: int) -> None:
        """Forget a segment, if it is known."""
        self.total -= self._sizes.pop(base, 0)
