"""Concatenates the bodies of consecutive batches, without a Python object for each record.

Protobuf appends to repeated fields when it merges messages, so it does most of the work. Each body is parsed
and checked on its own: a malformed one must not change the records of its neighbours.
"""

from __future__ import annotations

from collections.abc import Iterator, Mapping, Sequence
from itertools import accumulate, chain, compress, repeat
from operator import add, lt, mul, sub
from typing import Final

from google.protobuf.message import DecodeError

from quorumlog.proto.batch import BadBatch
from quorumlog.proto.batch_pb2 import BatchBody
from quorumlog.proto.codec import BadBody, decompress

_BODY_BYTES_MAX: Final = 64 * 1024  # that of a whole merged batch


def concatenate(
    bodies: Sequence[bytes], counts: Sequence[int], first_timestamps_ms: Sequence[int]
) -> tuple[BatchBody, Sequence[int]]:
    """Return one body with the records of these uncompressed ones, and the timestamp of each record.

    The body's `timestamp_deltas` are left empty. Raises BadBatch unless every body is as a producer makes it.
    """
    joined = BatchBody()
    values, keys, deltas = joined.values, joined.keys, joined.timestamp_deltas
    value_ends: list[int] = []
    key_ends: list[int] = []
    delta_ends: list[int] = []
    try:
        for _ in map(joined.MergeFromString, bodies):
            value_ends.append(len(values))
            key_ends.append(len(keys))
            delta_ends.append(len(deltas))
    except DecodeError as error:
        raise BadBatch(f"body: not a BatchBody message: {error}") from error
    ends = {"values": value_ends, "keys": key_ends, "timestamp_deltas": delta_ends}
    if value_ends != list(accumulate(counts)) or joined.offset_deltas or joined.HasField("parts"):
        raise BadBatch("a body does not match its header")
    columns = _Columns(bodies, counts, ends, joined)
    if joined.keys or joined.null_keys:
        columns.align_keys()
    if joined.null_values:
        joined.null_values[:] = columns.shifted("null_values", joined.null_values[:])
    if joined.headers:
        columns.align_headers()
    return joined, columns.take_timestamps(first_timestamps_ms)


def decompressed(codecs: Sequence[int], bodies: Sequence[bytes], mean_bytes_max: int) -> list[bytes]:
    """Decompress bodies. Raises BadBody unless they are this small on average, or MissingExtra."""
    bytes_left = len(bodies) * mean_bytes_max
    unpacked = []
    for codec, body in zip(codecs, bodies, strict=True):
        unpacked.append(decompress(codec, body, _BODY_BYTES_MAX) if codec else body)
        bytes_left -= len(unpacked[-1])
        if bytes_left < 0:
            raise BadBody("the batches are too large to be merged")
    return unpacked


def per_record(items: Sequence[int], counts: Sequence[int]) -> list[int]:
    """Repeat each batch's item for each of its records."""
    if counts.count(1) == len(counts):
        return list(items)
    return list(chain.from_iterable(map(mul, zip(items), counts)))


def _item_counts(bodies: Sequence[bytes], field: str) -> list[int]:
    """Return how many items each body has in `field`. The bodies have been parsed before."""
    joined = BatchBody()
    column = getattr(joined, field)
    return _differences([len(column) for _ in map(joined.MergeFromString, bodies)])


def _differences(ends: Sequence[int]) -> list[int]:
    return list(map(sub, ends, chain((0,), ends)))


class _Columns:
    """Corrects the columns of merged bodies, whose positions still count from the start of each body."""

    def __init__(
        self,
        bodies: Sequence[bytes],
        counts: Sequence[int],
        ends: Mapping[str, Sequence[int]],
        joined: BatchBody,
    ) -> None:
        """`ends` has, by field, the length of the joined column after each body."""
        self._ends = ends
        self._bodies = bodies
        self._counts = counts
        self._joined = joined

    def align_keys(self) -> None:
        """Give the records of bodies without keys a null key."""
        joined = self._joined
        has_key = self._presence("keys")
        if has_key is None and not joined.null_keys:
            return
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
        timestamps_ms = per_record(firsts_ms, self._counts)
        if not joined.timestamp_deltas:
            return timestamps_ms
        deltas = joined.timestamp_deltas[:]
        joined.ClearField("timestamp_deltas")
        if len(deltas) == len(timestamps_ms) and self._presence("timestamp_deltas") is None:
            return list(map(add, timestamps_ms, deltas))
        ends, value_ends = self._ends["timestamp_deltas"], self._ends["values"]
        done = 0
        for end, last, count in compress(
            zip(ends, value_ends, self._counts, strict=True), _differences(ends)
        ):
            if end - done != count:
                raise BadBatch("timestamp_deltas: this batch field needs one item per record")
            for position in range(last - count, last):
                timestamps_ms[position] += deltas[done]
                done += 1
        return timestamps_ms

    def shifted(self, field: str, positions: Sequence[int]) -> list[int]:
        """Convert positions in their own bodies to positions in the merged one. Raises BadBatch."""
        sizes = _item_counts(self._bodies, field)
        shifted = list(map(add, positions, _repeated([0, *accumulate(self._counts)], sizes)))
        if not all(map(lt, positions, _repeated(self._counts, sizes))) or not all(
            map(lt, shifted, shifted[1:])
        ):
            raise BadBatch(f"{field}: record positions must increase and be below the record count")
        return shifted

    def _presence(self, field: str) -> list[int] | None:
        """Return for each record whether it has an item in an optional column; None if all have one."""
        if self._ends[field] == self._ends["values"]:
            return None
        sizes = _differences(self._ends[field])
        if any(size not in (0, count) for size, count in zip(sizes, self._counts, strict=True)):
            raise BadBatch(f"{field}: this batch field needs one item per record")
        return list(_repeated(sizes, self._counts))


def _repeated(items: Sequence[int], times: Sequence[int]) -> Iterator[int]:
    return chain.from_iterable(map(repeat, items, times))
