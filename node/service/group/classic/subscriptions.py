"""Parses the subscriptions and assignments of Kafka consumers, as far as all versions share the format.

    metadata     version (int16) | topic count (int32) | topic names
    assignment   version (int16) | topic count (int32) | per topic: name | count (int32) | partitions (int32)

A name is an int16 length and UTF-8. Parsing stops silently at malformed data, because Kafka allows any bytes.
"""

from __future__ import annotations

import struct
from contextlib import suppress
from typing import Final

from quorumlog.node.machine.topics import MAX_PARTITIONS, MAX_PARTITIONS_PER_TOPIC

CONSUMER: Final = "consumer"

_START: Final = struct.Struct(">hi")


def subscribed_topics(metadata: bytes) -> list[str]:
    """Return the names of the topics that a member subscribes to."""
    names = []
    with suppress(struct.error):
        at = _START.size
        for _ in range(min(_START.unpack_from(metadata)[1], MAX_PARTITIONS)):
            name, at = _name(metadata, at)
            names.append(name)
    return names


def assigned_partitions(assignment: bytes) -> dict[str, tuple[int, ...]]:
    """Return the partitions of a member by topic."""
    assigned = {}
    with suppress(struct.error):
        at = _START.size
        for _ in range(min(_START.unpack_from(assignment)[1], MAX_PARTITIONS)):
            name, at = _name(assignment, at)
            (count,) = struct.unpack_from(">I", assignment, at)
            assigned[name] = struct.unpack_from(
                f">{min(count, MAX_PARTITIONS_PER_TOPIC)}I", assignment, at + 4
            )
            at += 4 + 4 * count
    return assigned


def _name(data: bytes, at: int) -> tuple[str, int]:
    (size,) = struct.unpack_from(">H", data, at)
    (name,) = struct.unpack_from(f"{size}s", data, at + 2)
    return name.decode(errors="replace"), at + 2 + size
