"""Moves a queue's jobs between their partitions and their timers, and cancels them.

This is the one place that decides what a waiting job is: a job of its own partition. A timer only names it.
When the timer ends, the job is *reopened* at its own offset, unless a seek, a trim or a cancellation has
ended it meanwhile. So subscriptions, weights, acknowledgements and redactions need no rule for such jobs.
"""

from __future__ import annotations

from collections.abc import Collection, Mapping
from typing import Any, Final, NamedTuple

from quorumlog.node.machine.group.group import Group
from quorumlog.node.machine.group.groups import Groups
from quorumlog.node.machine.group.job_acks import MAX_SETTLED
from quorumlog.node.machine.group.ownership import Ownership
from quorumlog.node.machine.group.settled import Failure, Settled
from quorumlog.node.machine.group.timers import Timers, Waiting
from quorumlog.node.machine.part import CommandPosition, Context, Handler, Part, Parts
from quorumlog.node.machine.result import JobsMoved, Refused, table_full
from quorumlog.node.machine.topics import Topic, Topics, unknown_id
from quorumlog.proto import entry_pb2
from quorumlog.proto.delays import READY, timer_topic_of
from quorumlog.proto.features import Feature
from quorumlog.proto.reason import Reason

# Cancelled jobs in a backlog are out-of-order acknowledgements. The leader stops at half of MAX_SETTLED.
MAX_SCATTERED: Final = 3 * MAX_SETTLED // 8
MAX_CANCELLED: Final = 65_536  # timers of one topic and queue; the leader drops them long before


class JobChange(NamedTuple):
    """Jobs that have changed without a worker's doing. It is for the leader, and not replicated."""

    group_id: int
    topic_id: int
    partition: int
    closed: Collection[int] = ()  # they now wait, or are cancelled
    reopened: Collection[int] = ()
    deleted: Collection[int] = ()  # by a trim, while they were waiting or reopened


class _Finding(NamedTuple):
    group: Group
    topic: Topic
    lanes: Topic | None


def _outdated(what: str) -> Refused:
    return Refused(Reason.BUSY, f"{what} meanwhile; retry")


class JobMoves(Part):
    """Applies the operation `move_jobs`. The same command appends the timers that it counts."""

    def __init__(self, parts: Parts) -> None:
        self._groups = parts[Groups]
        self._topics = parts[Topics]
        self.changes: list[JobChange] | None = None  # collected only while a leader's dispatchers need them

    def operations(self) -> Mapping[str, Handler[Any, Any]]:
        return {"move_jobs": Handler(self._check, self._apply, CommandPosition.CHANGE, Feature.JOB_TIMERS)}

    def advance_starts(self, topic_ids: Collection[int], context: Context) -> None:
        """Drop the reopened jobs that a trim has deleted. They lie before the queue's offset."""
        for topic in filter(None, map(self._topics.with_id, topic_ids)):
            for group in sorted(self._groups.queues_of(topic.topic_id), key=lambda each: each.group_id):
                ownership = group.topics[topic.topic_id]
                for number, settled in sorted(ownership.settled.items()):
                    start = topic.partitions[number].start_offset
                    if deleted := [offset for offset in settled.reopened if offset < start]:
                        settled.close(0, start)
                        ownership.keep(number, settled)
                        self._report(
                            group, JobChange(group.group_id, topic.topic_id, number, deleted=deleted), context
                        )

    def _check(self, move: entry_pb2.MoveJobs, _context: Context) -> _Finding | Refused:
        group, topic = self._groups.find(move.group_id), self._topics.with_id(move.topic_id)
        if isinstance(group, Refused):
            return group
        if topic is None:
            return unknown_id(move.topic_id)
        if group.kind != entry_pb2.GROUP_QUEUE:
            return Refused(Reason.BAD_REQUEST, f"group {group.name} is not a queue")
        found = _Finding(group, topic, self._topics.named(timer_topic_of(move.group_id, move.topic_id)))
        if move.begins:
            return self._groups.why_no_capacity(group, [topic.topic_id]) or found
        ownership = group.topics.get(move.topic_id)
        if ownership is None:
            return Refused(Reason.BAD_REQUEST, f"queue {group.name} does not read {topic.name}")
        head = ownership.timers.heads[move.lane] if ownership.timers is not None else 0
        if move.HasField("read_from") and not (
            move.read_from == head if move.read_until else move.read_from >= head
        ):
            return _outdated("the timers have moved")
        for each in move.partitions:
            if refused := _why_not(each, ownership, topic):
                return refused
        return found

    def _apply(self, move: entry_pb2.MoveJobs, found: _Finding, context: Context) -> JobsMoved:
        group, topic, lanes = found
        if move.begins:
            self._begin(group, topic, context)
            return JobsMoved()
        ownership = group.topics[move.topic_id]
        ownership.redriven += move.redriven
        if lanes is not None and ownership.timers is None:
            ownership.timers = Timers()
        for each in move.partitions:
            change = JobChange(move.group_id, move.topic_id, each.partition, [*each.parked, *each.cancelled])
            if change.closed:
                _close(ownership, each.partition, change.closed, context.time_ms)
            if ownership.timers is not None:
                waiting = ownership.timers.waiting.setdefault(each.partition, Waiting())
                ended = _count(each, waiting, is_due=move.lane == READY)
                change = _reopen(change, ended, ownership, topic, context.time_ms)
                if not (waiting.count or waiting.cancelled):
                    del ownership.timers.waiting[each.partition]
            for offset in (*each.cancelled, *each.cancelled_timers):
                place = {"topic_id": move.topic_id, "partition": each.partition, "partitions": 1}
                group.add_event(context, "cancelled", **place, reason=f"offset {offset}")
            self._report(group, change, context)
        if lanes is not None and ownership.timers is not None:
            if move.read_until:
                ownership.timers.heads[move.lane] = move.read_until
            ownership.timers.end_move([each.next_offset for each in lanes.partitions])
        self._groups.change(group, moves=False)
        return JobsMoved()

    def _begin(self, group: Group, topic: Topic, context: Context) -> None:
        """Let the queue begin at the start of each partition in which it has no offset yet."""
        self._groups.add_topics(group, [topic.topic_id])
        ownership = group.topics[topic.topic_id]
        for number, partition in enumerate(topic.partitions):
            if ownership.offset(number) is None:
                ownership.set_offset(number, partition.start_offset, context.time_ms)
                ownership.grant(number, 0, context.stamp)
        group.bump_epoch(context)
        self._groups.change(group)

    def _report(self, group: Group, change: JobChange, context: Context) -> None:
        if change.deleted:
            place = {"topic_id": change.topic_id, "partition": change.partition, "partitions": 1}
            group.add_event(context, "skipped", **place, reason=f"{len(change.deleted)} records are gone")
            self._groups.change(group, moves=False)
        if self.changes is not None:
            self.changes.append(change)


def _why_not(moved: entry_pb2.MovedJobs, ownership: Ownership, topic: Topic) -> Refused | None:
    """Return a refusal if the leader has decided on a state that has changed since, or that is full."""
    number = moved.partition
    if ownership.granted_at[number] != moved.granted_at:
        return _outdated("the queue's offset was reset")
    if not all(ownership.is_open(number, offset) for offset in (*moved.parked, *moved.cancelled)):
        return _outdated("the job was completed")
    if moved.cancelled and len(ownership.settled.get(number, ())) >= MAX_SCATTERED:
        problem = f"{topic.name}/{number} has {MAX_SCATTERED} jobs that are cancelled or done out of order"
        return table_full("queue_acks", f"{problem}: retry when the workers have passed them")
    if moved.cancelled_timers:
        waiting = ownership.timers.waiting if ownership.timers is not None else {}
        if number not in waiting or not waiting[number].cancelled.isdisjoint(moved.cancelled_timers):
            return _outdated("the job was cancelled")
        if sum(len(each.cancelled) for each in waiting.values()) >= MAX_CANCELLED:
            return Refused(Reason.BUSY, "the timers of cancelled jobs are still being dropped; retry")
    return None


def _close(ownership: Ownership, number: int, offsets: Collection[int], time_ms: int) -> None:
    """Let the queue's offset pass these jobs, as if they were done."""
    settled = ownership.settled.get(number) or Settled()
    runs = [(offset, offset + 1) for offset in offsets]
    ownership.set_offset(number, settled.complete(ownership.offset(number) or 0, runs), time_ms)
    ownership.keep(number, settled)


def _count(moved: entry_pb2.MovedJobs, waiting: Waiting, *, is_due: bool) -> list[entry_pb2.EndedTimer]:
    """Count a partition's new and ended timers, and return the ended ones of jobs that are not cancelled.

    `is_due` says whether the ended and cancelled timers were in the lane of due ones.
    """
    waiting.count += len(moved.parked) + moved.redriven
    waiting.due += sum(offset not in waiting.cancelled for offset in moved.due)
    if moved.HasField("lowest"):
        waiting.newer_low = min(waiting.newer_low, moved.lowest)
    ended = [each for each in moved.ended if each.offset not in waiting.cancelled]
    waiting.cancelled.difference_update(each.offset for each in moved.ended)
    waiting.cancelled.update(moved.cancelled_timers)
    gone = len(ended) + len(moved.cancelled_timers)
    waiting.count = max(0, waiting.count - gone)
    waiting.due = min(waiting.count, max(0, waiting.due - gone * is_due))
    return ended


def _reopen(
    change: JobChange, ended: list[entry_pb2.EndedTimer], ownership: Ownership, topic: Topic, time_ms: int
) -> JobChange:
    """Reopen the jobs whose timers have ended, unless they are deleted, and add both kinds to `change`."""
    number, start = change.partition, topic.partitions[change.partition].start_offset
    settled, reopened = ownership.settled.get(number) or Settled(), []
    for each in ended:
        if each.offset >= start and not settled.is_open(each.offset, ownership.offset(number) or 0):
            settled.reopened[each.offset] = each.ready_ms if each.attempts else time_ms
            if each.attempts:
                settled.failed[each.offset] = Failure(each.attempts, 0, time_ms)
            reopened.append(each.offset)
    ownership.keep(number, settled)
    return change._replace(reopened=reopened, deleted=[each.offset for each in ended if each.offset < start])
