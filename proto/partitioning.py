"""The partition of a key, on which clients, nodes and Kafka's default partitioner agree."""

from __future__ import annotations

from struct import unpack_from

SEED = 0x9747B28C
MULTIPLIER = 0x5BD1E995
POSITIVE = 0x7FFFFFFF  # Kafka drops the sign bit of a hash
_MASK = 0xFFFFFFFF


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


def partition_of_key(key: bytes, partitions: int) -> int:
    """Return the partition of a keyed record, as Kafka's default partitioner does."""
    return (murmur2(key) & POSITIVE) % partitions
