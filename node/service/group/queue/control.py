"""JobControl: the requests that cancel one job, and that redrive dead letters."""

from __future__ import annotations

from collections.abc import Mapping
from contextlib import aclosing, suppress
from dataclasses import replace
from functools import partial
from itertools import product
from typing import Final

from quorumlog.node.base.leadership import Leadership
from quorumlog.node.base.refusal import Refusal, require
from quorumlog.node.base.session_tokens import token_at
from quorumlog.node.machine.group.group import Group
from quorumlog.node.machine.group.settled import Settled
from quorumlog.node.machine.reserved_topics import has_topics
from quorumlog.node.machine.topics import Topic
from quorumlog.node.raft_group.proposals import PROPOSAL_S, proposal_of
from quorumlog.node.raft_group.raft_group import RaftGroup
from quorumlog.node.reading.selection import TopicPartition
from quorumlog.node.requests.call import Call, WriteRouter, handles, parse
from quorumlog.node.service.authorization import require_changeable
from quorumlog.node.service.group.queue.ack_batcher import AckTarget
from quorumlog.node.service.group.queue.manager import QueueManager
from quorumlog.node.service.group.queue.private_jobs import job_append
from quorumlog.node.service.group.queue.records import ReadBatch, read_batches
from quorumlog.node.service.group.queue.timer_lanes import TIMERS_MAX, Timer, TimerBatch, TimerLanes, part_of
from quorumlog.node.service.group.requests import group_named
from quorumlog.proto import dead_letters, entry_pb2, service_pb2
from quorumlog.proto.batch import Record
from quorumlog.proto.dead_letters import Origin
from quorumlog.proto.delays import PREFIX, TOPIC_HEADER, Delay, own_topic_of
from quorumlog.proto.features import Feature
from quorumlog.proto.methods import Method
from quorumlog.proto.reason import Reason

_READ_BYTES: Final = 256 * 1024
_ATTEMPTS: Final = 3

pb = service_pb2


class JobControl:
    """Serves operators' requests about single jobs. The leader responds."""

    def __init__(self, raft_group: RaftGroup, manager: QueueManager, router: WriteRouter) -> None:
        self._raft_group = raft_group
        self._machine = raft_group.machine
        self._manager = manager
        self._router = router

    @handles(Method.CANCEL_JOB)
    async def cancel(self, raw: bytes, call: Call) -> bytes:
        """Cancel a job, unless it is completed."""
        request = await parse(pb.CancelJobRequest, raw)
        call.caller.require_group(request.group)
        call.caller.require(request.topic)
        return await self._router.submit(Method.CANCEL_JOB, raw, call, partial(self._cancel, request, call))

    @handles(Method.REDRIVE)
    async def redrive(self, raw: bytes, call: Call) -> bytes:
        """Requeue the dead letters among some records of the dead-letter topic."""
        request = await parse(pb.RedriveRequest, raw)
        call.caller.require_group(request.group)
        return await self._router.submit(Method.REDRIVE, raw, call, partial(self._redrive, request, call))

    def _group(self, name: str) -> Group:
        group = self._machine.groups.named(name)
        if group is None:
            problem = (
                f"group {name[:249]} does not exist; a queue's first worker or a delayed queue.send() "
                "creates it, but a transaction does not"
            )
            raise Refusal(Reason.UNKNOWN_GROUP, problem)
        return group

    @property
    def _token(self) -> bytes:
        return token_at(self._machine, self._machine.applied_index)

    # Cancelling.

    async def _cancel(self, request: service_pb2.CancelJobRequest, call: Call, left_s: float) -> bytes:
        await Leadership(self._raft_group.consensus).confirm(left_s / 2)
        group, reader = self._group(request.group), self._raft_group.reader
        if group.kind != entry_pb2.GROUP_QUEUE:
            raise Refusal(Reason.BAD_REQUEST, f"group {group.name} is not a queue")
        place, offset = reader.place(request.topic, request.partition, request.topic_id), request.offset
        if offset >= (end := place.partition.next_offset):
            problem = f"{request.topic}/{place.number} has no job at offset {offset}: it ends at {end}"
            raise Refusal(Reason.BAD_REQUEST, problem)
        lanes = TimerLanes(self._raft_group, group, place.topic, call.writes)
        if place.topic.topic_id not in group.topics or lanes.ownership.offset(place.number) is None:
            await self._check_unread(group, place, offset)
            await lanes.begin()
        async with aclosing(lanes.find(place.number, [offset])) as timers:
            batch = found[0] if (found := await anext(timers, None)) else None
        if move := _cancellation(lanes, place.number, offset, batch):  # it may have been reopened meanwhile
            move.request_id = request.request_id if lanes.lists else 0
            await lanes.commit(move)
        is_cancelled = bool(move) or request.request_id in lanes.ownership.cancellations
        return pb.CancelJobResponse(cancelled=is_cancelled, token=self._token).SerializeToString()

    async def _check_unread(self, group: Group, place: TopicPartition, offset: int) -> None:
        """Raise Refusal unless the queue will read a partition: a cancellation adds it to the queue."""
        topic = place.topic
        if topic.topic_id == group.settings.dead_letters:
            problem = (
                f"{topic.name} has the dead letters of queue {group.name}, which do not run until a redrive"
            )
            raise Refusal(Reason.BAD_REQUEST, f"{problem}; to erase one, redact it")
        is_expected = topic.topic_id in group.topics or not has_topics(group, self._machine.topics)
        if not is_expected:
            batches, _ = await read_batches(self._raft_group, place, range(offset, offset + 1), 1)
            delays = (
                Delay.of(each, topic.name) for batch in batches for each in batch.columns.headers.values()
            )
            is_expected = any(delay and delay.queue == group.name for delay in delays)
        if not is_expected or group.settings.WhichOneof("start"):
            problem = f"no worker of queue {group.name} has read {topic.name} yet"
            raise Refusal(Reason.BAD_REQUEST, f"{problem}: check the topic's name, or start such a worker")

    async def cancel_redacted(self, topic: Topic, redacted: Mapping[int, set[int]]) -> None:
        """Wait for writes that may copy redacted records, and cancel their jobs in every queue.

        If a cancellation keeps failing, the job is only counted until it is due. It is never delivered.
        """
        await self._manager.dead_letters.flush()
        await self._manager.hidden_jobs.flush()
        for group, number in product(self._machine.groups.queues_of(topic.topic_id), redacted):
            lanes = TimerLanes(self._raft_group, group, topic)
            for _ in range(_ATTEMPTS):  # a job may get a timer meanwhile, or its timer may move
                with suppress(Refusal):
                    await self._cancel_unless_ready(lanes, number, redacted[number])
                    break

    async def _cancel_unless_ready(self, lanes: TimerLanes, number: int, offsets: set[int]) -> None:
        """Cancel those of a partition's jobs that run or wait. The dispatcher skips the others anyway."""
        found = self._manager.dispatcher(lanes.group.group_id)
        partition = None if found is None else found[0].partitions.get((lanes.topic.topic_id, number))
        begun = {
            *lanes.ownership.settled.get(number, Settled()).failed,
            *(partition.in_flight if partition else ()),
        }
        for offset in sorted(offsets):
            may_be_delayed = offset < lanes.topic.delayed_ends.get(number, 0)
            is_known = offset in begun or lanes.ownership.is_spared(number, offset)
            is_known = is_known or offset in lanes.ownership.waiting(number).listed
            if (is_known or may_be_delayed) and (move := _cancellation(lanes, number, offset)):
                await lanes.commit(move)
        async with aclosing(lanes.find(number, offsets)) as timers:
            async for batch, timer in timers:
                if move := _cancellation(lanes, number, timer.offset, batch):
                    await lanes.commit(move)

    # Redriving.

    async def _redrive(self, request: service_pb2.RedriveRequest, call: Call, left_s: float) -> bytes:
        await Leadership(self._raft_group.consensus).confirm(left_s / 2)
        group, response = self._group(request.group), pb.RedriveResponse(rest=request.rest)
        if group.kind != entry_pb2.GROUP_QUEUE:
            raise Refusal(Reason.BAD_REQUEST, dead_letters.not_a_queue(group.name))
        if (letters := self._machine.topics.with_id(group.settings.dead_letters)) is not None:
            call.caller.require(letters.name)
            progress = await self._progress(group, letters, call)
            if not response.rest:
                for number, each in enumerate(letters.partitions):
                    response.rest.add(partition=number, first=0, end=each.stable_offset)
            try:
                await self._redrive_some(request, call, group, progress, response)
            except Refusal as refusal:  # after a concurrent redrive or seek, the client repeats this range
                if refusal.refused.reason not in (Reason.ALREADY_DONE, Reason.BUSY):
                    raise
            while response.rest and response.rest[-1].first >= response.rest[-1].end:
                del response.rest[-1]
        else:
            del response.rest[:]
        response.token = self._token
        return response.SerializeToString()

    async def _progress(self, group: Group, letters: Topic, call: Call) -> TimerLanes:
        """Return the queue whose jobs are the dead letters of `group`. A redrive completes them."""
        name = dead_letters.progress_group_of(group.name)
        settings = entry_pb2.GroupSettings(expires_after_ms=0)
        wanted = entry_pb2.CreateGroup(name=name, kind=entry_pb2.GROUP_QUEUE, settings=settings)
        progress = TimerLanes(
            self._raft_group, await group_named(self._raft_group, wanted, call.caller, PROPOSAL_S), letters
        )
        await progress.begin()
        return progress

    async def _redrive_some(
        self,
        request: service_pb2.RedriveRequest,
        call: Call,
        group: Group,
        progress: TimerLanes,
        response: service_pb2.RedriveResponse,
    ) -> None:
        """Redrive the first letters in the response's last range, remove them from it, and count them."""
        rest = response.rest[-1]
        place = self._raft_group.reader.place(progress.topic.name, rest.partition, progress.topic.topic_id)
        first = max(rest.first, progress.ownership.offset(place.number) or 0, place.partition.start_offset)
        offsets = range(first, min(rest.end, place.partition.stable_offset, first + TIMERS_MAX))
        if not offsets:
            rest.first = rest.end
            return
        batches, following = await read_batches(self._raft_group, place, offsets, _READ_BYTES)
        where = AckTarget(progress.group.group_id, place.key, progress.ownership.granted_at[place.number])
        unwanted = {
            each for each in range(first, following) if progress.ownership.is_open(place.number, each)
        }
        chosen: dict[int, list[tuple[int, Timer]]] = {}
        for batch in batches:
            for position, record in enumerate(batch.columns.records()):
                origin, offset = Origin.of(record.headers), batch.offset(position)
                if offset not in unwanted or origin is None or origin.group != group.name:
                    continue
                unwanted.remove(offset)
                if _is_selected(request, record, origin, (place.topic.name, place.number, offset)):
                    origin = _in_own_topic(origin, record)
                    topic = self._target(origin, call)
                    if timer := await self._timer(group, topic, origin, batch):
                        chosen.setdefault(topic.topic_id, []).append((offset, timer))
                    elif any(name == dead_letters.UNREAD_HEADER for name, _ in record.headers):
                        unwanted.add(offset)  # neither the letter nor the topic has the job's content
                    else:
                        await self._send_again(call, group, topic, origin, record, _done(where, [offset]))
                        response.count += 1
        for topic_id, jobs in chosen.items():
            await self._reopen(call, group, topic_id, jobs, where)
            response.count += len(jobs)
        if unwanted and not (request.HasField("key") or request.HasField("position")):
            await call.writes.propose(self._raft_group, _done(where, sorted(unwanted)), PROPOSAL_S)
        rest.first = following

    def _target(self, origin: Origin, call: Call) -> Topic:
        """Return the topic of a dead letter's job. Anyone who may write letters can name any topic."""
        call.caller.require(origin.topic)
        require_changeable(call.caller, self._machine, origin.topic)
        return self._raft_group.reader.topic(origin.topic)

    async def _timer(self, group: Group, topic: Topic, origin: Origin, letter: ReadBatch) -> Timer | None:
        """Return a timer that reopens a dead letter's job now, or None if the job's record is gone."""
        ownership = group.topics.get(topic.topic_id)
        if (
            ownership is None
            or letter.row.raft_index < topic.topic_id
            or not 0 <= origin.partition < len(ownership)
        ):
            return None
        place = TopicPartition(topic, origin.partition)
        if not place.partition.start_offset <= origin.offset < place.partition.stable_offset:
            return None
        if await self._manager.is_gap(group.name, place, origin.offset):
            return None
        return Timer(place.number, origin.offset, ownership.granted_at[place.number], 0, 0, 0)

    async def _reopen(
        self, call: Call, group: Group, topic_id: int, jobs: list[tuple[int, Timer]], where: AckTarget
    ) -> None:
        if (topic := self._machine.topics.with_id(topic_id)) is None:
            raise Refusal(Reason.BUSY, "the topic of the jobs was deleted meanwhile; retry")
        lanes, timers = TimerLanes(self._raft_group, group, topic, call.writes), [timer for _, timer in jobs]
        (move := lanes.move()).redriven = len(timers)
        added = []
        for timer in timers:
            moved, waiting = (
                part_of(move, timer.partition, timer.granted_at),
                lanes.ownership.waiting(timer.partition),
            )
            if not move.lists:
                moved.redriven += 1
                added.append(timer)
            elif not (
                timer.offset in moved.revived or lanes.ownership.is_open(timer.partition, timer.offset)
            ):
                moved.revived.append(timer.offset)
                if timer.offset not in waiting.listed and timer.offset not in waiting.ended:  # after a replay
                    added.append(timer)
        await lanes.commit(move, added, [_done(where, [offset for offset, _ in jobs])])

    async def _send_again(
        self,
        call: Call,
        group: Group,
        topic: Topic,
        origin: Origin,
        letter: Record,
        done: entry_pb2.Operation,
    ) -> None:
        """Append a dead letter to its job's topic as a private job."""
        require(self._machine, Feature.PRIVATE_JOBS, "the redrive of a job that its topic does not retain")
        added = dead_letters.PREFIX, TOPIC_HEADER
        headers = tuple(each for each in letter.headers if not each[0].startswith(added))
        append, body = job_append(
            group.name, topic, max(0, origin.partition), replace(letter, headers=headers)
        )
        operations = [append, done]
        if topic.topic_id in group.topics:
            move = entry_pb2.MoveJobs(group_id=group.group_id, topic_id=topic.topic_id, redriven=1)
            operations.append(entry_pb2.Operation(move_jobs=move))
        proposal = proposal_of(self._raft_group, operations, (body,))
        await call.writes.follow(self._raft_group.consensus.propose(proposal, PROPOSAL_S))


def _cancellation(
    lanes: TimerLanes, number: int, offset: int, batch: TimerBatch | None = None
) -> entry_pb2.MoveJobs | None:
    """Return the operation that cancels a job, or None if it has ended. `batch` has its unlisted timer."""
    moved = lanes.part(move := lanes.move(), number)
    if (rest := lanes.ownership.unsearched.get(number)) and rest.first <= offset < rest.end:
        raise Refusal(Reason.BUSY, "the leader is still giving the delayed jobs their timers; retry")
    if offset in lanes.ownership.waiting(number).listed:
        moved.cancelled_timers.append(offset)
    elif batch is not None:
        move.lists, move.lane, move.read_from = False, batch.lane, batch.offset
        moved.cancelled_timers.append(offset)
    elif lanes.ownership.is_open(number, offset):
        moved.cancelled.append(offset)
    else:
        return None
    return move


def _in_own_topic(origin: Origin, letter: Record) -> Origin:
    """Release 0.8.0 named the hidden topic in the letter of a hidden job, which had no other position."""
    if origin.topic.startswith(PREFIX) and (topic := own_topic_of(letter.headers)):
        return Origin(origin.group, topic, -1, -1)
    return origin


def _is_selected(
    request: service_pb2.RedriveRequest, letter: Record, origin: Origin, own: tuple[str, int, int]
) -> bool:
    if request.HasField("key") and letter.key != request.key:
        return False
    wanted = request.position.topic, request.position.partition, request.position.offset
    return not request.HasField("position") or wanted in (
        own,
        (origin.topic, origin.partition, origin.offset),
    )


def _done(where: AckTarget, offsets: list[int]) -> entry_pb2.Operation:
    """Return the operation that completes dead letters. Of two concurrent redrives, one is refused."""
    done = Settled()
    for offset in offsets:
        done.add((offset, offset + 1))
    settle = where.settle_runs(done.runs)
    settle.require_open = True
    return entry_pb2.Operation(settle=settle)
