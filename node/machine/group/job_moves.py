"""Moves a queue's jobs between their partitions and their timers, and cancels them.

This is the one place that decides what a waiting job is: a job of its own partition. A timer only names it.
When the timer ends, the job is *reopened* at its own offset, unless something that names it has
ended it meanwhile. So subscriptions, weights, acknowledgements and redactions need no rule for such jobs.
"""

from __future__ import annotations

from collections.abc import Collection, Iterator, Mapping, Sequence
from typing import Any, Final, NamedTuple

from quorumlog.node.machine.feature_level import FeatureLevel
from quorumlog.node.machine.group import waiting_jobs
from quorumlog.node.machine.group.assignments import first_offset
from quorumlog.node.machine.group.group import Group
from quorumlog.node.machine.group.groups import Groups
from quorumlog.node.machine.group.job_acks import MAX_SETTLED
from quorumlog.node.machine.group.offset_set import NO_END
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

# Below level 9, cancelled jobs in a backlog are runs. The leader stops at half of MAX_SETTLED.
MAX_SCATTERED: Final = 3 * MAX_SETTLED // 8
MAX_CANCELLED: Final = 65_536  # unlisted timers of one topic and queue; the leader drops them long before
CANCELLATIONS_KEPT: Final = 16_384  # at least, for each topic and queue, so that their retries are recognized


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
        self._level = parts[FeatureLevel]
        self.changes: list[JobChange] | None = None  # collected only while a leader's dispatchers need them

    def operations(self) -> Mapping[str, Handler[Any, Any]]:
        later = dict.fromkeys(("lists", "request_id", "ends_unlisted"), Feature.WAITING_JOBS)
        return {
            "move_jobs": Handler(self._check, self._apply, CommandPosition.CHANGE, Feature.JOB_TIMERS, later)
        }

    def prepare_starts(
        self,
        starts: Sequence[entry_pb2.TopicStart],
        dropped: Sequence[entry_pb2.TopicStart],
        context: Context,
    ) -> None:
        """Delete the waiting jobs that a trim names, and spare the failed ones that it would pass."""
        if not self._level.has(Feature.WAITING_JOBS):
            return
        named = set()
        for group, topic_id, number, end in self._spared_in(dropped):
            named.add((topic_id, number))
            if deleted := waiting_jobs.drop_spared(group.topics[topic_id], number, end):
                self._report(group, JobChange(group.group_id, topic_id, number, deleted=deleted), context)
        for group, topic_id, number, end in self._spared_in(starts):
            if (topic_id, number) not in named:
                waiting_jobs.spare_failed(group.topics[topic_id], number, end, context.time_ms)
                self._groups.change(group, moves=False)

    def _spared_in(self, starts: Sequence[entry_pb2.TopicStart]) -> Iterator[tuple[Group, int, int, int]]:
        """Yield each queue, topic id and partition that may have spared jobs, with its offset in `starts`."""
        for each in starts:
            for group in sorted(self._groups.queues_of(each.topic_id), key=lambda group: group.group_id):
                for number in waiting_jobs.partitions_with_spared(group.topics[each.topic_id]):
                    if number < len(each.start_offsets) and each.start_offsets[number]:
                        yield group, each.topic_id, number, each.start_offsets[number]

    def advance_starts(self, topic_ids: Collection[int], context: Context) -> None:
        """Below level 9, drop the reopened jobs that a trim has deleted."""
        if self._level.has(Feature.WAITING_JOBS):
            return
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
            if refused := _why_not(each, ownership, topic, lists=move.lists):
                return refused
        return found

    def _apply(self, move: entry_pb2.MoveJobs, found: _Finding, context: Context) -> JobsMoved:
        group, topic, lanes = found
        if move.begins:
            self._begin(group, topic, context, obeys_start=move.lists)
            return JobsMoved()
        ownership = group.topics[move.topic_id]
        ownership.redriven += move.redriven
        if move.request_id:
            ownership.cancellations.append(move.request_id)
            if len(ownership.cancellations) == 2 * CANCELLATIONS_KEPT:
                del ownership.cancellations[:CANCELLATIONS_KEPT]
        if lanes is not None and ownership.timers is None:
            ownership.timers = Timers()
        for each in move.partitions:
            change = (_move_listed if move.lists else _move_unlisted)(
                move, each, ownership, topic, context.time_ms
            )
            for offset in (*each.cancelled, *each.cancelled_timers):
                place = {"topic_id": move.topic_id, "partition": each.partition, "partitions": 1}
                group.add_event(context, "cancelled", **place, reason=f"offset {offset}")
            self._report(group, change, context)
        if lanes is not None and ownership.timers is not None:
            if move.read_until:
                ownership.timers.heads[move.lane] = move.read_until
            for number, waiting in list(ownership.timers.waiting.items()) if move.ends_unlisted else ():
                waiting.forget_unlisted()
                if not waiting:
                    del ownership.timers.waiting[number]
            lost = ownership.timers.end_move([each.next_offset for each in lanes.partitions])
            for number in sorted(number for number, each in lost.items() if each.listed):
                change = JobChange(move.group_id, move.topic_id, number, deleted=lost[number].listed)
                self._report(group, change, context)
        self._groups.change(group, moves=False)
        return JobsMoved()

    def _begin(self, group: Group, topic: Topic, context: Context, *, obeys_start: bool) -> None:
        """Give the queue an offset in each partition in which it has none yet."""
        self._groups.add_topics(group, [topic.topic_id])
        ownership = group.topics[topic.topic_id]
        for number, partition in enumerate(topic.partitions):
            if ownership.offset(number) is None:
                first = first_offset(group, topic, number, 0) if obeys_start else partition.start_offset
                ownership.set_offset(number, first, context.time_ms)
                ownership.grant(number, 0, context.stamp)
                waiting_jobs.spare_skipped(ownership, topic, number, context.time_ms)
        group.bump_epoch(context)
        self._groups.change(group)

    def _report(self, group: Group, change: JobChange, context: Context) -> None:
        if change.deleted:
            if self._level.has(Feature.WAITING_JOBS):
                group.topics[change.topic_id].note_gap(change.partition, min(change.deleted))
            place = {"topic_id": change.topic_id, "partition": change.partition, "partitions": 1}
            group.add_event(context, "skipped", **place, reason=f"{len(change.deleted)} records are gone")
            self._groups.change(group, moves=False)
        if self.changes is not None:
            self.changes.append(change)


def _why_not(
    moved: entry_pb2.MovedJobs, ownership: Ownership, topic: Topic, *, lists: bool
) -> Refused | None:
    """Return a refusal if the leader has decided on a state that has changed since, or that is full."""
    number = moved.partition
    if ownership.granted_at[number] != moved.granted_at:
        return _outdated("the queue's offset was reset")
    if not all(
        ownership.is_open(number, offset) for offset in (*moved.parked, *moved.cancelled, *moved.foreign)
    ):
        return _outdated("the job was completed")
    if moved.searched_until:
        rest = ownership.unsearched.get(number)
        if rest is None or rest.first != moved.searched_from:
            return _outdated("the records were searched")
        if min(moved.revived, default=NO_END) < topic.partitions[number].start_offset:
            return _outdated("the job was deleted")
    if lists:
        listed = ownership.waiting(number).listed
        return (
            None if all(each in listed for each in moved.cancelled_timers) else _outdated("the job has moved")
        )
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


def _move_listed(
    move: entry_pb2.MoveJobs, moved: entry_pb2.MovedJobs, ownership: Ownership, topic: Topic, time_ms: int
) -> JobChange:
    number, start = moved.partition, topic.partitions[moved.partition].start_offset
    settled, closed = ownership.settled.get(number) or Settled(), [*moved.parked, *moved.cancelled]
    expired = [each for each in moved.expired if each < start and each in settled.reopened]
    if passed := [*closed, *moved.foreign, *expired]:
        ownership.pass_jobs(number, settled.pass_over(ownership.offset(number) or 0, passed), time_ms)
    if moved.searched_until and (rest := ownership.unsearched.get(number)):
        waiting_jobs.keep_unsearched(ownership, number, rest._replace(first=moved.searched_until))
    reopened = []
    if ownership.timers is not None:
        waiting = ownership.timers.waiting.setdefault(number, Waiting())
        expired += _adopt(moved.adopted, waiting, start, is_due=move.lane == READY)
        for each in _end_listed(moved, waiting):
            if not settled.is_open(each.offset, ownership.offset(number) or 0):
                _open(settled, each, each.ready_ms if each.attempts else each.ready_ms or time_ms, time_ms)
                reopened.append(each.offset)
        if not waiting:
            del ownership.timers.waiting[number]
    ownership.keep(number, settled)
    return JobChange(move.group_id, move.topic_id, number, closed, reopened, expired)


def _adopt(offsets: Sequence[int], waiting: Waiting, start: int, *, is_due: bool) -> list[int]:
    """List the jobs of unlisted timers. Return those that were deleted before."""
    deleted = []
    for offset in offsets:
        if offset in waiting.cancelled:
            waiting.cancelled.remove(offset)
            waiting.ended.add(offset)
            continue
        waiting.count = max(0, waiting.count - 1)
        waiting.due = min(waiting.count, max(0, waiting.due - is_due))
        (waiting.ended if offset < start else waiting.listed).add(offset)
        deleted += [offset] * (offset < start)
    return deleted


def _end_listed(moved: entry_pb2.MovedJobs, waiting: Waiting) -> list[entry_pb2.EndedTimer]:
    """Note a partition's new, cancelled and ended timers. Return the ended ones whose jobs still wait."""
    for offset in moved.revived:
        waiting.ended.discard(offset)
    for offset in (*moved.parked, *moved.revived):
        waiting.listed.add(offset)
    for offset in moved.cancelled_timers:
        waiting.end(offset, offset + 1)
    for offset in moved.due:
        if offset in waiting.listed:
            waiting.listed_due.add(offset)
    ended = []
    for each in moved.ended:
        if not waiting.ended.discard(each.offset) and waiting.listed.discard(each.offset):
            waiting.listed_due.discard(each.offset)
            ended.append(each)
    return ended


def _open(settled: Settled, timer: entry_pb2.EndedTimer, ready_ms: int, time_ms: int) -> None:
    settled.reopened[timer.offset] = ready_ms
    if timer.attempts:
        settled.failed[timer.offset] = Failure(timer.attempts, 0, time_ms)


def _move_unlisted(
    move: entry_pb2.MoveJobs, moved: entry_pb2.MovedJobs, ownership: Ownership, topic: Topic, time_ms: int
) -> JobChange:
    change = JobChange(move.group_id, move.topic_id, moved.partition, [*moved.parked, *moved.cancelled])
    if change.closed:
        _close(ownership, moved.partition, change.closed, time_ms)
    if ownership.timers is not None:
        waiting = ownership.timers.waiting.setdefault(moved.partition, Waiting())
        change = _reopen(change, _count(moved, waiting, is_due=move.lane == READY), ownership, topic, time_ms)
        if not waiting:
            del ownership.timers.waiting[moved.partition]
    return change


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
            _open(settled, each, each.ready_ms if each.attempts else time_ms, time_ms)
            reopened.append(each.offset)
    ownership.keep(number, settled)
    return change._replace(reopened=reopened, deleted=[each.offset for each in ended if each.offset < start])
