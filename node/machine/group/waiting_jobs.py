"""Which jobs a trim, a seek or a compaction must spare, and what a trim or a seek does to them.

A job is *spared* if it has a timer, has failed, or was reopened. Its record then outlives the start of its
partition: readers no longer see it, but its queue does. docs/internals/decisions/clients.md has the table.
Below feature level 9 nothing here applies, and the leader holds deletions back instead.
"""

from __future__ import annotations

from collections.abc import Iterable

from quorumlog.node.machine.group.group import Group
from quorumlog.node.machine.group.offset_set import NO_END, OffsetSet
from quorumlog.node.machine.group.ownership import Ownership, Unsearched
from quorumlog.node.machine.group.settled import Settled
from quorumlog.node.machine.topics import Topic


def spared_of(ownership: Ownership, number: int, end: int = NO_END) -> OffsetSet:
    """Return the offsets before `end` of one queue's spared jobs in a partition, without unlisted ones."""
    found = ownership.waiting(number).listed.between(0, end)
    if (settled := ownership.settled.get(number)) is not None:
        for offset in sorted(settled.failed.keys() | settled.reopened.keys()):
            if offset < end:
                found.add(offset)
    return found


def first_spared(ownership: Ownership, number: int) -> int:
    """Return the lowest offset of spared_of(), or NO_END."""
    first, settled = ownership.waiting(number).listed.first_from(0), ownership.settled.get(number)
    return first if settled is None else min([first, *settled.failed, *settled.reopened])


def partitions_with_spared(ownership: Ownership) -> list[int]:
    """Return the partitions in which a queue may have spared jobs, or unlisted timers."""
    return sorted(ownership.settled.keys() | (ownership.timers.waiting.keys() if ownership.timers else set()))


def spared_offsets(queues: Iterable[Group], topic_id: int) -> dict[int, OffsetSet]:
    """Return by partition the jobs that any of a topic's queues needs, if there are any."""
    found: dict[int, OffsetSet] = {}
    for ownership in (queue.topics[topic_id] for queue in queues):
        for number in partitions_with_spared(ownership):
            if own := spared_of(ownership, number):
                found.setdefault(number, OffsetSet()).update(own)
    return found


def stored_start(queues: Iterable[Group], topic: Topic, number: int) -> int:
    """Return the first offset of a partition whose record must be stored. It never decreases."""
    firsts = (first_spared(queue.topics[topic.topic_id], number) for queue in queues)
    return min([topic.partitions[number].start_offset, *firsts])


def spare_skipped(ownership: Ownership, topic: Topic, number: int, time_ms: int) -> None:
    """After a queue has got its first offset, let the leader find the delayed jobs before that."""
    end = min(ownership.offset(number) or 0, topic.delayed_ends.get(number, 0))
    keep_unsearched(ownership, number, Unsearched(topic.partitions[number].start_offset, end, time_ms))


def keep_unsearched(ownership: Ownership, number: int, rest: Unsearched) -> None:
    """Store what remains to be searched in a partition, unless that is nothing."""
    if rest.first < rest.end:
        ownership.unsearched[number] = rest
    else:
        ownership.unsearched.pop(number, None)


def spare_failed(ownership: Ownership, number: int, end: int, time_ms: int) -> None:
    """Let a queue's offset pass its failed jobs before `end`, which stay open."""
    if (settled := ownership.settled.get(number)) is None:
        return
    failed = {
        each: kept for each, kept in settled.failed.items() if each < end and each not in settled.reopened
    }
    if failed:
        runs = [(offset, offset + 1) for offset in sorted(failed)]
        ownership.pass_jobs(number, settled.complete(ownership.offset(number) or 0, runs), time_ms)
        settled.failed |= failed
        settled.reopened |= dict.fromkeys(failed, 0)


def drop_spared(ownership: Ownership, number: int, end: int) -> OffsetSet:
    """End a queue's jobs with a timer, and its reopened ones, before an offset. Return their offsets."""
    found = OffsetSet()
    if ownership.timers is not None and number in ownership.timers.waiting:
        found = ownership.timers.waiting[number].end(0, end)
    if (settled := ownership.settled.get(number)) is not None:
        for offset in sorted(each for each in settled.reopened if each < end):
            found.add(offset)
        settled.close(0, end)
        ownership.keep(number, settled)
    return found


def seek(ownership: Ownership, number: int, offset: int, *, drops: bool) -> None:
    """Keep a queue's spared jobs before its new offset, unless the seek `drops` them. Replay the others.

    A replayed job that still has its timer waits for that, even if it was cancelled.
    """
    before, after = ownership.settled.get(number) or Settled(), Settled()
    if rest := ownership.unsearched.get(number):
        keep_unsearched(ownership, number, rest._replace(end=0 if drops else min(rest.end, offset)))
    if not drops:
        after.failed = {each: kept for each, kept in before.failed.items() if each < offset}
        after.reopened = dict.fromkeys(after.failed, 0)
        after.reopened |= {each: since_ms for each, since_ms in before.reopened.items() if each < offset}
    if ownership.timers is not None and (waiting := ownership.timers.waiting.get(number)) is not None:
        waiting.forget_unlisted()  # the seek has invalidated their timers
        if drops:
            waiting.end(0, offset)
        waiting.listed.update(waiting.ended.cut(offset))
        after.passed = waiting.listed.between(offset)
        if not waiting:
            del ownership.timers.waiting[number]
    ownership.offsets[number] = after.advance(offset) + 1
    ownership.keep(number, after)
