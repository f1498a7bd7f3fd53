"""Concatenates the bodies of consecutive batches, without a Python object for each record.

Protobuf appends to repeated fields when it merges messages, so it does most of the work. Each body is parsed
and checked on its own: a malformed one must not change the records of its neighbours.
"""

from __future__ import annotations

from collections.abc import Iterator, Sequence
from itertools import accumulate, chain, repeat
from operator import add, lt, sub

from google.protobuf.message import DecodeError

from quorumlog.proto.batch import BadBatch
from quorumlog.proto.batch_pb2 import BatchBody


def concatenate(
    bodies: Sequence[bytes], counts: Sequence[int], first_timestamps_ms: Sequence[int]
) -> tuple[BatchBody, Sequence[int]]:
    """Return one body with the records of these uncompressed ones, and the timestamp of each record.

    The body's `timestamp_deltas` are left empty. Raises BadBatch unless every body is as a producer makes it.
    """
    joined, value_counts = _merge(bodies, "values")
    if value_counts != list(counts) or joined.offset_deltas or joined.HasField("parts"):
        raise BadBatch("a body does not match its header")
    columns = _Columns(bodies, value_counts, joined)
    if joined.keys or joined.null_keys:
        columns.align_keys()
    if joined.null_values:
        joined.null_values[:] = columns.shifted("null_values", joined.null_values[:])
    if joined.headers:
        columns.align_headers()
    return joined, columns.take_timestamps(first_timestamps_ms)


def _merge(bodies: Sequence[bytes], field: str) -> tuple[BatchBody, list[int]]:
    """Merge the bodies; also return how many items each one has in `field`. Raises BadBatch."""
    joined = BatchBody()
    column = getattr(joined, field)
    try:
        ends = [len(column) for _ in map(joined.MergeFromString, bodies)]
    except DecodeError as error:
        raise BadBatch(f"body: not a BatchBody message: {error}") from error
    return joined, list(map(sub, ends, chain((0,), ends)))


class _Columns:
    """Corrects the columns of merged bodies, whose positions still count from the start of each body."""

    def __init__(self, bodies: Sequence[bytes], counts: list[int], joined: BatchBody) -> None:
        self._bodies = bodies
        self._counts = counts
        self._joined = joined

    def align_keys(self) -> None:
        """Give the records of bodies without keys a null key."""
        joined = self._joined
        has_key = self._presence("keys")
        nulls = self.shifted("null_keys", joined.null_keys[:]) if joined.null_keys else []
        if has_key is not None:
            if not all(map(has_key.__getitem__, nulls)):
                raise BadBatch("null_keys: a body without keys has some")
            keys = iter(joined.keys[:])
            joined.keys[:] = [next(keys) if each else b"" for each in has_key]
            nulls = sorted([*nulls, *(position for position, each in enumerate(has_key) if not each)])
        joined.null_keys[:] = nulls

    def align_headers(self) -> None:
        """Move each record's headers to its new position."""
        headers = self._joined.headers[:]
        positions = self.shifted("headers", [each.position for each in headers])
        for each, position in zip(headers, positions, strict=True):
            if len(each.names) != len(each.values):
                raise BadBatch("headers: a record needs as many names as values")
            each.position = position

    def take_timestamps(self, firsts_ms: Sequence[int]) -> Sequence[int]:
        """Remove the timestamp deltas from the body, and return each record's timestamp."""
        joined = self._joined
        if len(joined.values) > len(firsts_ms):
            firsts_ms = list(_repeated(firsts_ms, self._counts))
        if not joined.timestamp_deltas:
            return firsts_ms
        has_delta, deltas = self._presence("timestamp_deltas"), iter(joined.timestamp_deltas[:])
        joined.ClearField("timestamp_deltas")
        if has_delta is not None:
            deltas = iter([next(deltas) if each else 0 for each in has_delta])
        return list(map(add, firsts_ms, deltas))

    def shifted(self, field: str, positions: Sequence[int]) -> list[int]:
        """Convert positions in their own bodies to positions in the merged one. Raises BadBatch."""
        _, sizes = _merge(self._bodies, field)
        shifted = list(map(add, positions, _repeated([0, *accumulate(self._counts)], sizes)))
        if not all(map(lt, positions, _repeated(self._counts, sizes))) or not all(
            map(lt, shifted, shifted[1:])
        ):
            raise BadBatch(f"{field}: record positions must increase and be below the record count")
        return shifted

    def _presence(self, field: str) -> list[int] | None:
        """Return for each record whether it has an item in an optional column; None if all have one."""
        _, sizes = _merge(self._bodies, field)
        if sizes == self._counts:
            return None
        if any(size not in (0, count) for size, count in zip(sizes, self._counts, strict=True)):
            raise BadBatch(f"{field}: this batch field needs one item per record")
        return list(_repeated(sizes, self._counts))


def _repeated(items: Sequence[int], times: Sequence[int]) -> Iterator[int]:
    return chain.from_iterable(map(repeat, items, times))
