"""QueueInspection: reports in-flight and waiting jobs, which only the leader knows."""

from __future__ import annotations

import asyncio
import heapq
import math
from collections.abc import Iterable, Iterator
from contextlib import aclosing
from itertools import islice
from typing import Final

from quorumlog.node.base.refusal import Refusal
from quorumlog.node.base.session_tokens import job_token
from quorumlog.node.base.yield_budget import YieldBudget
from quorumlog.node.machine.group.group import Group
from quorumlog.node.machine.group.timers import Waiting
from quorumlog.node.machine.reserved_topics import has_topics, hidden_jobs_of, queue_id_of
from quorumlog.node.machine.topics import Topic
from quorumlog.node.raft_group.raft_group import RaftGroup
from quorumlog.node.requests.call import Call, Caller, WriteRouter, handles, parse
from quorumlog.node.service.group.assignors import PartitionKey
from quorumlog.node.service.group.queue.dispatcher import Dispatcher
from quorumlog.node.service.group.queue.manager import QueueManager
from quorumlog.node.service.group.queue.queue_partition import QueuePartition
from quorumlog.node.service.group.queue.timer_lanes import Timer, TimerLanes
from quorumlog.proto import entry_pb2, service_pb2
from quorumlog.proto.dead_letters import progress_group_of
from quorumlog.proto.delays import PARTITIONS, READY
from quorumlog.proto.methods import Method
from quorumlog.proto.reason import Reason

_RECORDS_MAX: Final = 1_000  # per partition
_RUNNING_MAX: Final = 10  # per queue, on the status page
_TIMERS_S: Final = 1.0
_POLL_S: Final = 0.02
_WAIT_S: Final = 5.0
_PARTITION_US: Final = 15  # to describe one
_RECORD_US: Final = 4

pb = service_pb2


def counts_of(totals: service_pb2.Figures.Queue) -> dict[str, int | None]:
    """Return the number of jobs in each state, or None where it is unknown."""
    return {
        "ready": None if totals.ready_unknown else totals.ready,
        "delayed": None if totals.delayed_unknown else totals.delayed,
        "in_flight": totals.in_flight,
    }


class QueueInspection:
    """Reports the jobs of queues. `failures` counts each queue's failed attempts under this leader."""

    def __init__(self, raft_group: RaftGroup, manager: QueueManager, router: WriteRouter) -> None:
        self._raft_group = raft_group
        self._machine = raft_group.machine
        self._manager = manager
        self.failures = manager.failures
        self._router = router

    @handles(Method.INSPECT_QUEUE)
    async def inspect(self, raw: bytes, call: Call) -> bytes:
        """List a queue's ready, delayed and in-flight jobs by partition. The leader answers the request."""
        request = await parse(pb.InspectQueueRequest, raw)
        call.caller.require_group(request.group)

        async def apply(left_s: float) -> bytes:
            await self._await_timers(request.group, min(_TIMERS_S, left_s / 2))
            return (
                await self._described(request, call.caller.calling(Method.LIST_TOPICS))
            ).SerializeToString()

        return await self._router.submit(Method.INSPECT_QUEUE, raw, call, apply, _WAIT_S)

    async def _await_timers(self, name: str, most_s: float) -> None:
        """Wait briefly for the timers of jobs that were just sent, or those would be missing in the list."""
        for _ in range(int(most_s / _POLL_S)):
            group = self._machine.groups.named(name)
            found = None if group is None else self._manager.dispatcher(group.group_id)
            if found is None or not found[0].has_unchecked:
                return
            await asyncio.sleep(_POLL_S)

    def totals(self, group: Group) -> service_pb2.Figures.Queue | None:
        """Count the jobs of a queue that are not done. Return None if this node is not the leader.

        Every view shows these figures. A job is *delayed* until it is due, after a send or for a retry.
        """
        found = self._manager.dispatcher(group.group_id)
        if found is None:
            return None
        dispatcher, now_s = found
        ready = delayed = in_flight = 0
        awaits_worker, hidden = (
            not has_topics(group, self._machine.topics),
            hidden_jobs_of(group, self._machine.topics),
        )
        is_unread = awaits_worker or (hidden is not None and hidden.topic_id not in group.topics)
        for ownership in group.topics.values():
            for waiting in ownership.timers.waiting.values() if ownership.timers is not None else ():
                ready, delayed = ready + waiting.ready, delayed + waiting.delayed
        for place, offset, end in self._open_partitions(group):
            partition = dispatcher.partitions.get(place)
            if not dispatcher.is_source(place):  # hidden jobs, which are delayed until they move
                partition = dispatcher.partition(place, now_s)
                delayed += partition.count_ready(end, now_s) + len(partition.waiting)
            elif partition is None and place[1] not in group.topics[place[0]].settled:
                ready += end - offset
            else:
                partition = dispatcher.partition(place, now_s)
                ready += partition.count_ready(end, now_s)
                delayed += len(partition.waiting)
                unchecked = dispatcher.unchecked(place)
                if unchecked and not (dispatcher.lists or partition.may_read_ahead(unchecked[0])):
                    is_unread = True
            in_flight += 0 if partition is None else len(partition.in_flight)
        return pb.Figures.Queue(
            group_id=group.group_id,
            ready=ready,
            delayed=delayed,
            in_flight=in_flight,
            ready_unknown=awaits_worker,
            delayed_unknown=is_unread,
            stop_reason=self._manager.stop_reason(group.group_id),
        )

    def with_running(self, group: Group) -> service_pb2.Figures.Queue | None:
        """Like totals(), with the jobs that workers have had longest. They may be of any topic."""
        totals, found = self.totals(group), self._manager.dispatcher(group.group_id)
        if totals is None or found is None:
            return None
        dispatcher, now_s = found
        held = (
            (each.since_s, place, offset, each.member_id)
            for place, partition in dispatcher.partitions.items()
            # Jobs are in the order of their delivery.
            for offset, each in islice(partition.in_flight.items(), _RUNNING_MAX)
            if each.member_id in group.members
        )
        for since_s, place, offset, member_id in heapq.nsmallest(_RUNNING_MAX, held):
            member, topic = group.members[member_id], self._machine.topics.with_id(place[0])
            job = totals.running.add(member=member.label, held_ms=max(0, int((now_s - since_s) * 1000)))
            if topic is not None and queue_id_of(topic) is None:
                job.topic, job.partition, job.offset = topic.name, place[1], offset
        return totals

    def redriven(self, group: Group) -> Iterator[service_pb2.JobRange]:
        """Yield the offsets of a queue's dead-letter topic that no redrive will requeue any more."""
        progress = self._machine.groups.named(progress_group_of(group.name))
        ownership = None if progress is None else progress.topics.get(group.settings.dead_letters)
        if ownership is None:
            return
        for number in range(len(ownership)):
            runs = ownership.settled[number].runs if number in ownership.settled else ()
            for first, end in (0, ownership.offset(number) or 0), *runs:
                if first < end:
                    yield pb.JobRange(partition=number, first=first, count=end - first)

    def _open_partitions(self, group: Group) -> Iterator[tuple[PartitionKey, int, int]]:
        """Yield each partition with jobs that are not done, with the queue's offset in it and its end."""
        for topic in filter(None, map(self._machine.topics.with_id, group.topics)):
            ownership = group.topics[topic.topic_id]
            offsets = ownership.offsets  # each plus one
            for number, (stored, partition) in enumerate(zip(offsets, topic.partitions, strict=True)):
                if 0 < stored <= (end := partition.stable_offset) or number in ownership.settled:
                    yield (topic.topic_id, number), stored - 1, end

    async def _described(
        self, request: service_pb2.InspectQueueRequest, caller: Caller
    ) -> service_pb2.InspectQueueResponse:
        group = self._machine.groups.named(request.group)
        if group is None:
            raise Refusal(Reason.UNKNOWN_GROUP, f"group {request.group[:249]} does not exist")
        if group.kind != entry_pb2.GROUP_QUEUE:
            raise Refusal(Reason.BAD_REQUEST, f"group {group.name} is not a queue")
        found = self._manager.dispatcher(group.group_id)
        if found is None:
            raise Refusal(Reason.NO_LEADER, "the new leader is not ready yet; retry")
        dispatcher, now_s = found
        response = pb.InspectQueueResponse(token=job_token(self._machine))
        response.awaits_worker = not has_topics(group, self._machine.topics)
        most = min(request.max_records or _RECORDS_MAX, _RECORDS_MAX)
        budget = YieldBudget()
        topics = filter(None, map(self._machine.topics.with_id, group.topics))
        for topic in sorted(topics, key=lambda topic: topic.name):
            timers = await _first_timers(TimerLanes(self._raft_group, group, topic), most)
            for number in (
                range(len(topic.partitions))
                if caller.sees(topic.name if queue_id_of(topic) is None else "*")
                else ()
            ):
                if self._manager.dispatcher(group.group_id) is None:
                    raise Refusal(Reason.NO_LEADER, "the leader changed or the queue was deleted; retry")
                if dispatcher.granted_at((topic.topic_id, number)) is not None:
                    partition = dispatcher.partition((topic.topic_id, number), now_s)
                    described = _partition_of(dispatcher, topic, number, partition, now_s, most)
                    _add_timers(
                        described, group.topics[topic.topic_id].waiting(number), timers.get(number, ())
                    )
                    response.partitions.append(described)
                    await budget.spend(_PARTITION_US + _RECORD_US * len(described.records))
        return response


async def _first_timers(lanes: TimerLanes, most: int) -> dict[int, list[Timer]]:
    """Return by partition up to `most` timers that are due, and as many from the shortest lanes."""
    found: dict[int, list[Timer]] = {}
    for among in [READY], range(1, PARTITIONS):
        count = 0
        async with aclosing(lanes.pending(among)) as pending:
            async for batch, timer in pending:
                wait_ms = 0 if batch.lane == READY else max(1, timer.wait_ms)
                found.setdefault(timer.partition, []).append(timer._replace(wait_ms=wait_ms))
                if (count := count + 1) == most:
                    break
    return found


def _add_timers(described: service_pb2.QueuePartition, waiting: Waiting, timers: Iterable[Timer]) -> None:
    described.ready += waiting.ready
    described.delayed += waiting.delayed
    listed = {each.offset for each in described.records}  # it may have been reopened since it was read
    for offset, timer in {each.offset: each for each in timers if each.offset not in listed}.items():
        described.records.add(offset=offset, attempts=timer.attempts, wait_ms=timer.wait_ms)
    described.records.sort(key=lambda each: each.offset)


def _partition_of(
    dispatcher: Dispatcher, topic: Topic, number: int, partition: QueuePartition, now_s: float, most: int
) -> service_pb2.QueuePartition:
    ready = partition.count_ready(topic.partitions[number].stable_offset, now_s)  # first: retries become due
    waiting, members = partition.waiting, dispatcher.group.members
    described = pb.QueuePartition(
        topic=topic.name,
        partition=number,
        ready=ready,
        delayed=len(waiting),
        in_hand=len(partition.in_flight),
    )
    until_s = {offset: partition.in_flight[offset].until_s for offset in sorted(partition.in_flight)[:most]}
    until_s |= {offset: waiting[offset] for offset in sorted(waiting)[:most]}
    until_s |= dict.fromkeys(partition.first_ready(topic.partitions[number].stable_offset, most), now_s)
    for offset in sorted(until_s):
        held = partition.in_flight.get(offset)
        member = members.get(held.member_id) if held is not None else None
        described.records.add(
            offset=offset,
            attempts=partition.attempt(offset) - 1,
            member=member.label if member is not None else "",
            wait_ms=max(0, math.ceil((until_s[offset] - now_s) * 1000)),
            held_ms=0 if held is None else int((now_s - held.since_s) * 1000),
        )
    if queue_id_of(topic) is not None:  # hidden jobs are delayed until they move
        described.ready, described.delayed = 0, described.delayed + ready
        for each in described.records:
            each.wait_ms = max(1, each.wait_ms)
    return described
