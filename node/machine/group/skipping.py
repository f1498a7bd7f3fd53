"""Advances a group's committed offsets past the records that a trim has deleted.

One trim may move a million offsets within one step of the event loop. So it changes whole columns at once.
"""

from __future__ import annotations

from array import array
from collections.abc import Iterable, Sequence
from typing import NamedTuple

from quorumlog.node.machine.group.group import Group
from quorumlog.node.machine.group.history import MAX_EVENTS, with_trim
from quorumlog.node.machine.group.masks import Mask, Masks, assign, chosen, packed
from quorumlog.node.machine.group.ownership import Ownership
from quorumlog.node.machine.part import Context
from quorumlog.node.machine.topics import Topic
from quorumlog.proto import entry_pb2


class Starts(NamedTuple):
    """A topic's start offsets, each plus one, as `Ownership.offsets` stores an offset."""

    topic_id: int
    stored: Sequence[int]
    packed: int  # the same as one integer
    masks: Masks

    @classmethod
    def of(cls, topic: Topic) -> Starts:
        stored = [each.start_offset + 1 for each in topic.partitions]
        return cls(topic.topic_id, stored, packed(array("Q", stored)), Masks(len(stored)))


class QueueSkip(NamedTuple):
    """A trim that has deleted jobs of a queue. It is for the leader, and no part of the replicated state."""

    group_id: int
    topic_id: int
    offsets: array[int]  # a copy of `Ownership.offsets` from before the trim
    starts: Sequence[int]  # see Starts.stored


def skip_deleted(
    group: Group,
    topics: Iterable[Starts],
    context: Context,
    *,
    notes_gaps: bool,
    skips: list[QueueSkip] | None,
) -> bool:
    """Advance the group's offsets in these topics to their starts. Return whether any has moved.

    With GAP_STOP, the group also stops reading those partitions. With `notes_gaps`, it remembers the skipped
    offsets, so that a partition's next owner is told. A queue's skips are added to `skips`.
    """
    is_ordered = group.kind == entry_pb2.GROUP_ORDERED
    stops = is_ordered and group.settings.on_gap == entry_pb2.GAP_STOP
    kind, has_moved = "stopped" if stops else "skipped", False
    for starts in topics:
        ownership, masks = group.topics[starts.topic_id], starts.masks
        offsets = packed(ownership.offsets)
        behind = masks.nonzero(offsets, among=masks.below(offsets, starts.packed))
        if not behind:
            continue
        numbers, has_moved = chosen(behind), True
        last = numbers[-MAX_EVENTS:]
        records = _deleted_records(ownership, starts.stored, last)
        group.history = with_trim(group.history, context, kind, starts.topic_id, last, records)
        if stops:
            _stop(ownership, behind, numbers, masks.filled(context.stamp))
            group.bump_epoch(context, len(numbers))
        if notes_gaps:  # an earlier gap that no commit has passed keeps its start
            assign(ownership.gap_starts, masks.zero(packed(ownership.gap_starts), among=behind), offsets)
        if not is_ordered and skips is not None:
            skips.append(QueueSkip(group.group_id, starts.topic_id, ownership.offsets[:], starts.stored))
        assign(ownership.offsets, behind, starts.packed)
        if ownership.settled:
            _pass_completed_jobs(ownership, numbers)
    return has_moved


def _deleted_records(ownership: Ownership, stored_starts: Sequence[int], numbers: Sequence[int]) -> list[int]:
    """Count the unread records that each partition has lost. Its offset must not have moved yet."""
    offsets, settled = ownership.offsets, ownership.settled
    counts = [stored_starts[number] - offsets[number] for number in numbers]
    for number in settled.keys() & numbers if settled else ():  # a queue's completed jobs are not lost
        counts[numbers.index(number)] -= settled[number].count_below(stored_starts[number] - 1)
    return counts


def _stop(ownership: Ownership, mask: Mask, numbers: Iterable[int], stamps: int) -> None:
    """Revoke these partitions, and keep them unassigned at their committed offsets until a seek."""
    offsets, stopped_at = ownership.offsets, ownership.stopped_at
    stopped_at |= {number: offsets[number] - 1 for number in numbers if number not in stopped_at}
    assign(ownership.owners, mask, 0)
    assign(ownership.pending, mask, 0)
    assign(ownership.granted_at, mask, stamps)


def _pass_completed_jobs(ownership: Ownership, numbers: Iterable[int]) -> None:
    offsets, settled = ownership.offsets, ownership.settled
    for number in settled.keys() & numbers:
        offsets[number] = settled[number].lift(offsets[number] - 1) + 1
