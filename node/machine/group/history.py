"""The latest events of a group, which `quorumlog group explain` prints.

A trim gives a group an event for each partition. Making those for 10,000 groups would stop the event loop,
so a trim adds one item with their numbers, and the events are made when they are read. A history consists
of plain tuples, which the garbage collector skips, and which a snapshot can share.
"""

from __future__ import annotations

from array import array
from collections.abc import Iterable, Iterator
from typing import Any, Final, NamedTuple, TypeAlias

from quorumlog.node.machine.part import Context

MAX_EVENTS: Final = 32


class Event(NamedTuple):
    """One change of a group."""

    time_ms: int
    stamp: int
    kind: str  # joined, left, assigned, asked back, taken, sought, moved past a gap, ...
    member_id: int = 0
    topic_id: int = 0
    partition: int = 0  # the first affected partition
    partitions: int = 0  # the number of affected partitions
    reason: str = ""


Fields: TypeAlias = tuple[Any, ...]  # of an Event
# The number of events, their common fields, and for a trim their partitions followed by their record counts.
_Item: TypeAlias = tuple[int, Fields, bytes]
History: TypeAlias = tuple[_Item, ...]  # oldest first; the oldest item may have more events than are kept


def history_of(events: Iterable[Fields]) -> History:
    return tuple((1, each, b"") for each in events)


def with_event(history: History, event: Event) -> History:
    """Return a history with one more event, and without those that no longer fit."""
    return _with(history, (1, tuple(event), b""))


def with_trim(
    history: History, context: Context, kind: str, topic_id: int, partitions: list[int], records: list[int]
) -> History:
    """Return a history with an event for each of `partitions`, which says how many `records` it has lost."""
    common = context.time_ms, context.stamp, kind, 0, topic_id
    return _with(history, (len(partitions), common, array("Q", partitions + records).tobytes()))


def _with(history: History, item: _Item) -> History:
    count, first = item[0], len(history)
    while first and count < MAX_EVENTS:
        first -= 1
        count += history[first][0]
    return (*history[first:], item)


def event_count(history: History) -> int:
    return min(MAX_EVENTS, sum(count for count, _, _ in history))


def events_of(history: History) -> list[Fields]:
    """Return the fields of the last MAX_EVENTS events, oldest first."""
    return list(_all_events(history))[-MAX_EVENTS:]


def lost_count(event: Event) -> int:
    """Return how many deleted or lost records the group has skipped in an event, whose text says so."""
    return int(event.reason.split()[0]) if event.kind == "skipped" else 0


def _all_events(history: History) -> Iterator[Fields]:
    for count, fields, trimmed in history:
        if not trimmed:
            yield fields
            continue
        numbers = array("Q", trimmed)
        for partition, records in zip(numbers[:count], numbers[count:], strict=True):
            yield *fields, partition, 1, f"{records} records are gone"
