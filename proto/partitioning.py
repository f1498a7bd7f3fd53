"""The partition of a key, on which clients, nodes and Kafka's default partitioner agree."""

from __future__ import annotations

from collections import defaultdict
from collections.abc import Sequence
from struct import unpack, unpack_from

SEED = 0x9747B28C
MULTIPLIER = 0x5BD1E995
POSITIVE = 0x7FFFFFFF  # Kafka drops the sign bit of a hash
_MASK = 0xFFFFFFFF
_LANES_MIN, _LANES_MAX = 4, 2048  # fewer keys are faster one by one; more leave the processor's cache


def murmur2(data: bytes) -> int:
    """Return the 32-bit murmur2 hash of Kafka's Java client (org.apache.kafka.common.utils.Utils)."""
    size = len(data)
    whole = size & ~3
    hashed = (SEED ^ size) & _MASK
    for given in unpack_from(f"<{size >> 2}I", data):
        word = given * MULTIPLIER & _MASK
        hashed = (hashed * MULTIPLIER ^ (word ^ word >> 24) * MULTIPLIER) & _MASK
    if size > whole:
        hashed = (hashed ^ int.from_bytes(data[whole:], "little")) * MULTIPLIER & _MASK
    hashed = (hashed ^ (hashed >> 13)) * MULTIPLIER & _MASK
    return hashed ^ (hashed >> 15)


def positive_hashes(keys: Sequence[bytes]) -> list[int]:
    """Return `murmur2(key) & POSITIVE` of each key. For many keys that takes a tenth of the time."""
    by_size: defaultdict[int, list[int]] = defaultdict(list)
    for at, size in enumerate(map(len, keys)):
        by_size[size].append(at)
    hashes = [0] * len(keys)
    for size, all_places in by_size.items():
        for first in range(0, len(all_places), _LANES_MAX):
            places = all_places[first : first + _LANES_MAX]
            if len(places) < _LANES_MIN or not size:
                found: Sequence[int] = [murmur2(keys[at]) & POSITIVE for at in places]
            else:
                found = _hash_in_lanes([keys[at] for at in places], size)
            for at, hashed in zip(places, found, strict=True):
                hashes[at] = hashed
    return hashes


def _hash_in_lanes(keys: list[bytes], size: int) -> Sequence[int]:
    """Hash keys of one size with the steps of `murmur2`, on an integer that has 64 bits for each key.

    The product of two 32-bit numbers fits into its lane. A shift moves bits into the upper half of the lane
    below, which the mask clears.
    """
    count, whole_words, words = len(keys), size // 4, (size + 3) // 4
    padding = bytes(4 * words - size)
    all_words = memoryview(padding.join(keys) + padding).cast("I")
    lanes = bytearray(8 * count)
    lower_halves = memoryview(lanes).cast("I")[::2]
    one = int.from_bytes((1).to_bytes(8, "little") * count, "little")
    mask, hashed = _MASK * one, ((SEED ^ size) & _MASK) * one
    for number in range(words):
        lower_halves[:] = all_words[number::words]
        word = int.from_bytes(lanes, "little")
        if number < whole_words:
            word = word * MULTIPLIER & mask
            word = (word ^ word >> 24) & mask
            hashed = (hashed * MULTIPLIER ^ word * MULTIPLIER) & mask
        else:
            hashed = (hashed ^ word) * MULTIPLIER & mask
    hashed = ((hashed ^ hashed >> 13) & mask) * MULTIPLIER & mask
    hashed = (hashed ^ hashed >> 15) & POSITIVE * one
    return unpack(f"<{count}Q", hashed.to_bytes(8 * count, "little"))


def partition_of_key(key: bytes, partitions: int) -> int:
    """Return the partition of a keyed record, as Kafka's default partitioner does."""
    return (murmur2(key) & POSITIVE) % partitions
