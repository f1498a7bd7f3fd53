"""Serves merged batches to readers that need the original ones, or their append times."""

from __future__ import annotations

from array import array
from bisect import bisect_left, bisect_right
from collections.abc import Iterator, Sequence

from quorumlog.proto.batch import ENCODING_MERGED, decode_checked_batch
from quorumlog.storage.archive.merging import parts_of, split
from quorumlog.storage.archive.source import Batch
from quorumlog.storage.keyring import Keyring, stored_key_id
from quorumlog.storage.offset_index import BatchRow


def as_produced(
    batches: Sequence[Batch], offset: int, max_bytes: int, max_batches: int, keyring: Keyring
) -> tuple[list[Batch], int]:
    """Split the merged batches from `offset` on. The parts of an encrypted batch are encrypted too.

    Returns at least one batch if there is any, and the offset at which a limit cut them off, or 0.
    """
    found: list[Batch] = []
    for stored in batches:
        for row, body in _parts(*stored, offset, keyring):
            max_bytes -= len(body)
            if found and (max_bytes < 0 or len(found) == max_batches):
                return found, row.base_offset
            found.append((row, body))
    return found, 0


def _parts(row: BatchRow, body: bytes, offset: int, keyring: Keyring) -> Iterator[Batch]:
    if row.encoding != ENCODING_MERGED:
        yield row, body
        return
    key_id = stored_key_id(row, body)
    for part in split(*keyring.decrypt(row, body), offset):
        yield keyring.encrypt(key_id, *part)


class AppendTimes:
    """The offsets and append times of the parts of one merged batch, in at most 8 KiB."""

    def __init__(self, row: BatchRow, body: bytes) -> None:
        """Decode a decrypted batch. Raises BadBatch, MissingExtra."""
        parts = list(parts_of(row, decode_checked_batch(row.header(), body)))
        self._base = row.base_offset
        self._starts = array("I", [part[0] - self._base for part in parts])
        self._ends = array("I", [part[0] + part[1] - self._base for part in parts])
        self._times_ms = array("q", [part[2] for part in parts])

    def first_at(self, offset: int, time_ms: int) -> tuple[int, int] | None:
        """Return base offset and time of the first part from `offset` on that is not older than `time_ms`."""
        number = max(bisect_right(self._ends, offset - self._base), bisect_left(self._times_ms, time_ms))
        if number == len(self._starts):
            return None
        return self._base + self._starts[number], self._times_ms[number]

    def near(self, offset: int, *, backwards: bool) -> int:
        """Return the append time at an offset; in a gap, that of the next part in the given direction."""
        if backwards:
            return self._times_ms[max(0, bisect_right(self._starts, offset - self._base) - 1)]
        return self._times_ms[min(bisect_right(self._ends, offset - self._base), len(self._ends) - 1)]
