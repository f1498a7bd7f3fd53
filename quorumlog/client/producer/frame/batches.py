"""Divides a chunk's records among the partitions, and each partition's records into batches."""

from __future__ import annotations

from bisect import bisect_right
from collections.abc import Callable, Iterator
from functools import partial
from typing import Any, Final

import pyarrow as pa
import pyarrow.compute as pc

from quorumlog.client.base.arguments import content
from quorumlog.client.producer.batch import RECORD_OVERHEAD_BYTES, Columns
from quorumlog.client.producer.frame.chunks import Chunk
from quorumlog.proto.partitioning import MULTIPLIER, POSITIVE, SEED, partition_of_key

_COLUMN_KEY_BYTES_MAX: Final = 512  # hashing by columns takes as many steps as the longest key has words
_uint32: Final = partial(pa.scalar, type=pa.uint32())


def with_serialized_keys(chunk: Chunk, serializer: Callable[[Any], bytes]) -> Chunk:
    """Return a chunk whose keys are the results of the producer's key serializer."""
    keys = [None if key is None else content("key", serializer(key)) for key in chunk.given_keys.to_pylist()]
    return chunk._replace(keys=pa.array(keys, pa.large_binary()))


def record_sizes(chunk: Chunk) -> tuple[pa.Array, int]:
    """Return the bytes of each record's key and value, and the largest of them."""
    sizes = pc.add(pc.binary_length(chunk.values), pc.binary_length(chunk.keys).fill_null(0))
    return sizes, pc.max(sizes).as_py()


def chosen_partitions(keys: pa.Array, choose: Callable[[bytes | None], int]) -> pa.Array:
    """Call a partitioner for each record, as send() does: its result may not depend on the key alone."""
    return pa.array([choose(key) for key in keys.to_pylist()], pa.uint32())


def hashed_partitions(keys: pa.Array, count: int, keyless: int) -> pa.Array:
    """Return partition_of_key() for each key, and `keyless` for a null."""
    if count == 1 or keys.null_count == len(keys):
        return pa.repeat(_uint32(keyless), len(keys))
    if pc.max(pc.binary_length(keys)).as_py() > _COLUMN_KEY_BYTES_MAX:
        return chosen_partitions(keys, lambda key: keyless if key is None else partition_of_key(key, count))
    hashes = pc.bit_wise_and(_murmur2(keys.fill_null(b"")), _uint32(POSITIVE))
    remainders = pc.subtract(hashes, pc.multiply(pc.divide(hashes, _uint32(count)), _uint32(count)))
    return pc.if_else(keys.is_valid(), remainders, _uint32(keyless))


def _murmur2(keys: pa.Array) -> pa.Array:
    """Return partitioning.murmur2() of each key. Arrow's unchecked arithmetic wraps around, as it needs."""
    sizes = pc.binary_length(keys).cast(pa.uint32())
    whole = pc.shift_right(sizes, _uint32(2))
    width = pc.max(whole).as_py() + 1  # in words, with one for the remaining bytes
    padded = pc.ascii_rpad(keys.view(pa.large_string()), 4 * width, "\0")
    words = pa.Array.from_buffers(pa.uint32(), len(keys) * width, [None, padded.buffers()[2]])
    mixed = _multiplied(_folded(_multiplied(words), 24))
    starts = pc.cumulative_sum(pa.repeat(width, len(keys)), start=-width)
    hashes = pc.bit_wise_xor(sizes, _uint32(SEED))
    for word in range(width - 1):
        advanced = pc.bit_wise_xor(_multiplied(hashes), mixed.slice(word).take(starts))
        hashes = pc.if_else(pc.greater(whole, _uint32(word)), advanced, hashes)
    with_rest = _multiplied(pc.bit_wise_xor(hashes, words.take(pc.add(starts, whole))))
    hashes = pc.if_else(pc.bit_wise_and(sizes, _uint32(3)).cast(pa.bool_()), with_rest, hashes)
    return _folded(_multiplied(_folded(hashes, 13)), 15)


def _multiplied(words: pa.Array) -> pa.Array:
    return pc.multiply(words, _uint32(MULTIPLIER))


def _folded(words: pa.Array, bits: int) -> pa.Array:
    return pc.bit_wise_xor(words, pc.shift_right(words, _uint32(bits)))


def split(
    chunk: Chunk, sizes: pa.Array, partitions: pa.Array, batch_bytes: int, trace_bytes: int, now_ms: int
) -> Iterator[tuple[int, pa.Array, Columns]]:
    """Yield the partition, row numbers and records of each batch. Each record may grow by `trace_bytes`."""
    order = pc.sort_indices(partitions)  # stable, so each key's rows stay in order
    runs = pc.run_end_encode(partitions.take(order))
    summed = pc.cumulative_sum(pc.add(sizes.take(order), RECORD_OVERHEAD_BYTES + trace_bytes))
    ends = memoryview(summed.buffers()[1]).cast("q")
    first = before = 0
    for partition, end in zip(runs.values.to_pylist(), runs.run_ends.to_pylist(), strict=True):
        while first < end:
            last = bisect_right(ends, before + batch_bytes, first + 1, end)
            rows = order[first:last]
            if chunk.timestamps_ms is None:
                stamps = [now_ms] * len(rows)
            else:
                stamps = chunk.timestamps_ms.take(rows).to_pylist()
            values = chunk.values.take(rows).to_pylist()
            size = ends[last - 1] - before - len(rows) * trace_bytes
            yield partition, rows, Columns(values, chunk.keys.take(rows).to_pylist(), stamps, size)
            first = last
            before = ends[last - 1]
