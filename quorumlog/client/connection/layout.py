"""Partition counts and partition numbers that remember which version of a topic they belong to.

They are ints, so they pass through the producer's threads and queues at no cost per record.
"""

from __future__ import annotations

from typing import Final, NamedTuple, Self

from quorumlog.client.base.errors import QuorumlogError


class Layout(NamedTuple):
    """A topic's id and partition count. A later layout of the same name compares as greater."""

    topic_id: int
    partitions: int

    @classmethod
    def of_refusal(cls, error: QuorumlogError) -> Layout:
        """Return the current layout, which the leader names when it refuses a write for an older one."""
        return cls(int(error.metadata["topic_id"]), int(error.metadata["partitions"]))


class Slot(int):
    """A partition number. `is_pinned`: the user named it, so it stays when the layout changes."""

    layout: Layout
    is_pinned: bool


class _Slots(dict[int, Slot]):
    def __init__(self, layout: Layout, *, is_pinned: bool) -> None:
        self._layout = layout
        self._is_pinned = is_pinned

    def __missing__(self, number: int) -> Slot:
        slot = Slot(number)
        slot.layout, slot.is_pinned = self._layout, self._is_pinned
        return self.setdefault(int(number), slot)


class PartitionCount(int):
    """A topic's partition count. `chosen[n]` and `pinned[n]` give one Slot object for each partition."""

    layout: Layout
    chosen: dict[int, Slot]
    pinned: dict[int, Slot]

    @classmethod
    def of(cls, layout: Layout) -> Self:
        count = cls(layout.partitions)
        count.layout = layout
        count.chosen, count.pinned = _Slots(layout, is_pinned=False), _Slots(layout, is_pinned=True)
        return count


_NO_LAYOUT: Final = Layout(0, 0)


def layout_of(partition: int) -> Layout:
    """Return the layout of the topic for which a partition was chosen."""
    return partition.layout if type(partition) is Slot else _NO_LAYOUT


def prepared_for(partition: int) -> tuple[int, int]:
    """Return the topic id and partition count to send with a partition. A named one fits any count."""
    if type(partition) is not Slot:
        return _NO_LAYOUT
    return (partition.layout.topic_id, 0) if partition.is_pinned else partition.layout
