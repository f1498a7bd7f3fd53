"""MemberJobs: one queue member's in-flight jobs and acknowledgements."""

from __future__ import annotations

import asyncio
from collections.abc import Callable, Iterable, Sequence
from typing import Final

from quorumlog.node.base.refusal import Refusal
from quorumlog.node.base.session_tokens import job_token
from quorumlog.node.machine.group.group import Group
from quorumlog.node.machine.group.settled import Run, runs_of
from quorumlog.node.machine.topics import unknown_id, unknown_partition
from quorumlog.node.raft_group.raft_group import RaftGroup
from quorumlog.node.requests.call import Caller
from quorumlog.node.requests.refusal_table import failure_for, refused_at
from quorumlog.node.service.authorization import hiding_names, require_topic
from quorumlog.node.service.group.queue.ack_batcher import AckTarget
from quorumlog.node.service.group.queue.dispatcher import Dispatcher, Job
from quorumlog.node.service.group.queue.manager import QueueManager
from quorumlog.node.service.group.queue.queue_partition import Range
from quorumlog.proto import entry_pb2, service_pb2
from quorumlog.proto.protocol import HANDLER_TIMEOUT_MS
from quorumlog.proto.reason import Reason
from quorumlog.proto.tasks import Work, errors_of, spawn
from quorumlog.raft.base.errors import RaftError

_RECORDS_MAX: Final = 100_000  # per message
_REASON_LENGTH_MAX: Final = 65_536  # a longer one is cut: it must fit into a dead letter
_SETTLES_MAX: Final = 4  # in flight; a client sends them one at a time
_AT_ONCE: Final = 200  # failed records handled concurrently; each may become a dead letter
# These errors affect one partition, whose jobs the member has lost. Its other outcomes still count.
_MOVED: Final = Reason.FENCED_MEMBER, Reason.UNKNOWN_TOPIC, Reason.PERMISSION_DENIED

pb = service_pb2


class MemberJobs:
    """Serves one queue worker's stream: sends it jobs, and replicates its acknowledgements."""

    def __init__(
        self,
        raft_group: RaftGroup,
        manager: QueueManager,
        group: Group,
        member_id: int,
        join: service_pb2.MemberJoin,
        caller: Caller,
        wake: Callable[[], None],
    ) -> None:
        """Register a worker with its queue. `wake` is called when there are messages to send to it."""
        self.group_id = group.group_id
        self.member_id = member_id
        self._machine = raft_group.machine
        self._consensus = raft_group.consensus
        self._manager = manager
        self._caller = caller
        self._held = self._jobs(join.jobs)
        self._wanted = join.want
        self._concurrency = join.concurrency
        self._announces = join.announces
        self._wake = wake
        self._updates: list[service_pb2.GroupMessage] = []
        self._settling: set[asyncio.Task[None]] = set()
        manager.attach(self)

    # For the manager.

    def report_in_flight(self, dispatcher: Dispatcher, now_s: float) -> None:
        self.lose(
            list(dispatcher.held(self.member_id, self._held, now_s)),
            "it was cancelled or reassigned while its worker was disconnected",
        )
        dispatcher.want(self.member_id, self._wanted, self._concurrency)

    def give(self, jobs: Iterable[Job]) -> None:
        jobs = list(jobs)
        if not self._announces:
            self._begin(job for job in jobs if job.records.is_suspect)
        group = self._machine.groups.find(self.group_id)
        timeout_ms = group.settings.handler_timeout_ms if isinstance(group, Group) else 0
        given = pb.JobsGiven(
            ranges=self._ranges(jobs),
            timeout_ms=min(timeout_ms or HANDLER_TIMEOUT_MS, 2**32 - 1),
            token=job_token(self._machine),
            time_ms=self._consensus.cluster_time_ms,
            delivery=self._manager.next_delivery(AckTarget(self.group_id, jobs[0].place, jobs[0].granted_at)),
        )
        self._send(pb.GroupMessage(jobs=given))

    def lose(self, jobs: Iterable[Job], reason: str) -> None:
        ranges = self._ranges(jobs)
        if ranges:
            self._send(pb.GroupMessage(lost_jobs=pb.JobRanges(ranges=ranges, reason=reason)))

    def report_deleted(self, jobs: Iterable[Job]) -> None:
        if ranges := self._ranges(jobs):
            self._send(pb.GroupMessage(deleted_jobs=pb.JobRanges(ranges=ranges)))

    # For the session.

    async def take(self, message: service_pb2.MemberMessage) -> service_pb2.GroupMessage | None:
        if not self._manager.is_attached(self):
            return None
        found = self._manager.dispatcher(self.group_id)
        kind = message.WhichOneof("message")
        if kind == "settle":  # the response follows later, and the member may send more meanwhile
            while len(self._settling) >= _SETTLES_MAX:
                await asyncio.wait(self._settling, return_when=asyncio.FIRST_COMPLETED)
            task = spawn(self._settle(message.settle))
            self._settling.add(task)
            task.add_done_callback(self._settling.discard)
        elif kind == "want":
            self._wanted = message.want.records
            if found is not None:
                found[0].want(self.member_id, self._wanted, self._concurrency)
                self._manager.wake(self.group_id)
        elif kind == "extend" and found is not None:
            for job in self._jobs(message.extend.ranges):
                found[0].extend(job, found[1])
        elif kind == "give_back" and found is not None:
            for job in self._jobs(message.give_back.ranges):
                found[0].give_back(job)
            self._manager.wake(self.group_id)
        return None

    def updates(self, group: Group) -> Iterable[service_pb2.GroupMessage]:
        updates, self._updates = self._updates, []
        answers = [message for message in updates if message.HasField("settled")]
        others = [message for message in updates if not message.HasField("settled")]
        jobs = next((message.jobs for message in others if message.HasField("jobs")), None)
        if jobs is not None:  # one message costs less than two, and the user continues with the new jobs
            jobs.settled.extend(message.settled for message in answers)
            answers = []
        return [*others, *answers]

    def leaving(self, leave: service_pb2.MemberLeave) -> Sequence[entry_pb2.Operation]:
        """Requeue the unfinished jobs of a worker that leaves the queue, so that other workers get them."""
        found = self._manager.dispatcher(self.group_id)
        if found is not None:
            found[0].release(self.member_id)
            self._manager.wake(self.group_id)
        return ()

    def end(self) -> None:
        """Stop dispatching to the disconnected worker. Its pending acknowledgements are still replicated."""
        self._manager.detach(self)

    # Internal.

    def _begin(self, jobs: Iterable[Job]) -> None:
        found = self._manager.dispatcher(self.group_id)
        if found is not None:
            for job in jobs:
                found[0].begin(job)

    async def _settle(self, settle: service_pb2.MemberSettle) -> None:
        answer = pb.MemberSettled(number=settle.number)
        work = [self._settle_in(each, answer) for each in settle.jobs]
        results = await errors_of(work)
        if settle.hand_out and not any(results):
            results += await errors_of([self._hand_out(answer)])
        for position, result in enumerate(results):
            if isinstance(result, Refusal) and result.refused.reason in _MOVED:
                answer.refused.append(position)
            elif isinstance(result, Exception) and (
                isinstance(result, RaftError) or not answer.HasField("failure")
            ):  # a transient error takes precedence: the member then resends everything
                answer.failure.CopyFrom(failure_for(refused_at(self._machine, result)))
        self._send(pb.GroupMessage(settled=answer))

    async def _hand_out(self, answer: service_pb2.MemberSettled) -> None:
        answer.withholds = await self._manager.dispatch_now(self)

    async def _settle_in(self, jobs: service_pb2.SettledJobs, answer: service_pb2.MemberSettled) -> None:
        """Replicate the member's job outcomes for one partition. Raises Refusal, raft.errors."""
        where = AckTarget(self.group_id, (jobs.topic_id, jobs.partition), jobs.granted_at)
        runs = list(runs_of(jobs.first, jobs.runs))
        self._check_offsets(jobs, [*runs, *((each.offset, each.offset + 1) for each in jobs.failed)])
        self._begin(
            Job(self.member_id, where.place, where.granted_at, Range(each, 1, 0)) for each in jobs.begun
        )
        work = []
        expired = [(each.offset, each.offset + 1) for each in jobs.failed if each.expired]
        if expired:
            why = "its deadline has passed"
            work.append(self._manager.ack_batcher.give_up(where, expired, entry_pb2.EXPIRED, why))
        if jobs.runs:
            work.append(self._manager.ack_batcher.settle(where, runs))
        failed = [each for each in jobs.failed if not each.expired]
        work += [self._fail(where, each, answer) for each in failed[:_AT_ONCE]]
        await _done(work)
        for first in range(_AT_ONCE, len(failed), _AT_ONCE):
            await _done([self._fail(where, each, answer) for each in failed[first : first + _AT_ONCE]])

    async def _fail(
        self, where: AckTarget, failed: service_pb2.FailedJob, answer: service_pb2.MemberSettled
    ) -> None:
        """Replicate a rejection. If it comes too late to decide when the job returns, the answer says so."""
        records = Range(failed.offset, 1, failed.attempt)
        delay_ms = failed.delay_ms if failed.HasField("delay_ms") else None
        why = failed.reason[:_REASON_LENGTH_MAX] or "rejected by its worker"
        is_late = not failed.final and self._is_reassigned(where, records)
        if not is_late:
            await self._manager.fail(where, records, why, delay_ms, final=failed.final)
        if is_late or (delay_ms and self._returns_sooner(where, records, delay_ms)):
            answer.ignored.extend(self._ranges([Job(self.member_id, where.place, where.granted_at, records)]))

    def _is_reassigned(self, where: AckTarget, records: Range) -> bool:
        """Return whether another worker has taken over this attempt, so that the outcome is for it to say."""
        found = self._manager.dispatcher(self.group_id)
        partition = None if found is None else found[0].partitions.get(where.place)
        held = None if partition is None else partition.in_flight.get(records.first)
        return (
            held is not None and held.attempt == records.attempt and held.member_id not in (0, self.member_id)
        )

    def _returns_sooner(self, where: AckTarget, records: Range, delay_ms: int) -> bool:
        """Return whether an earlier failure of this attempt, such as a timeout, has set a shorter delay."""
        group = self._machine.groups.find(self.group_id)
        ownership = group.topics.get(where.place[0]) if isinstance(group, Group) else None
        settled = None if ownership is None else ownership.settled.get(where.place[1])
        failure = None if settled is None else settled.failed.get(records.first)
        return failure is not None and (failure.attempts != records.attempt or failure.delay_ms < delay_ms)

    def _check_offsets(self, jobs: service_pb2.SettledJobs, runs: Iterable[Run]) -> None:
        """Raise Refusal if a worker acknowledges or fails jobs that do not exist, or that it may not read.

        The reports of many workers are replicated together, so one invalid report would fail the others too.
        """
        topic = self._machine.topics.with_id(jobs.topic_id)
        if topic is None:
            raise Refusal.of(unknown_id(jobs.topic_id))
        with hiding_names(f"topic {jobs.topic_id}"):
            require_topic(self._caller, self._machine, topic.name)
        if jobs.partition >= len(topic.partitions):
            raise Refusal.of(unknown_partition(topic, jobs.partition))
        if any(end > topic.partitions[jobs.partition].next_offset for _, end in runs):
            raise Refusal(
                Reason.BAD_REQUEST,
                f"{topic.name}/{jobs.partition}: the offset is beyond the end of the partition",
            )

    def _jobs(self, ranges: Iterable[service_pb2.JobRange]) -> list[Job]:
        """Convert the offset ranges in a worker's message to jobs; ignore all if there are too many."""
        jobs = [self._job(each) for each in ranges]
        return jobs if sum(job.records.count for job in jobs) <= _RECORDS_MAX else []

    def _job(self, each: service_pb2.JobRange) -> Job:
        records = Range(
            each.first, each.count, each.attempt, held_s=each.held_ms / 1000, timed_s=each.timed_ms / 1000
        )
        return Job(self.member_id, (each.topic_id, each.partition), each.granted_at, records)

    def _ranges(self, jobs: Iterable[Job]) -> list[service_pb2.JobRange]:
        return [
            pb.JobRange(
                topic=topic.name if (topic := self._machine.topics.with_id(job.place[0])) is not None else "",
                topic_id=job.place[0],
                partition=job.place[1],
                granted_at=job.granted_at,
                first=job.records.first,
                count=job.records.count,
                attempt=job.records.attempt,
                suspect=job.records.is_suspect,
            )
            for job in jobs
        ]

    def _send(self, message: service_pb2.GroupMessage) -> None:
        self._updates.append(message)
        self._wake()


async def _done(work: Sequence[Work]) -> None:
    """Await all of the work, then raise the first error, if any."""
    for result in await errors_of(work):
        if isinstance(result, Refusal) and result.refused.reason is Reason.ALREADY_DONE:
            continue  # by another member, or before the last response was lost
        if isinstance(result, BaseException):
            raise result
