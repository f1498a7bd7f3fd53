"""Queue inspection."""

from __future__ import annotations

from collections.abc import Iterable, Iterator
from dataclasses import dataclass
from typing import Any, Literal, TypeAlias, get_args

from quorumlog.client.base import errors
from quorumlog.client.base.records import Record
from quorumlog.client.connection.connection import Connection
from quorumlog.client.queue.reading import JobReader, as_sent
from quorumlog.proto import entry_pb2, service_pb2
from quorumlog.proto.dead_letters import ATTEMPTS_HEADER, GROUP_HEADER, REASON_HEADER, not_a_queue
from quorumlog.proto.delays import PREFIX, TOPIC_HEADER, own_topic_of

QueuePart: TypeAlias = Literal["ready", "delayed", "in_flight", "dead"]

_SEARCHED = 10  # records for each wanted dead letter: the topic may have those of other queues too

pb = service_pb2


@dataclass(frozen=True, slots=True)
class QueuedRecord:
    """An unfinished job or a dead letter, as returned by peek_group()."""

    record: Record[Any, Any]  #: Its partition and offset are -1 while it waits as below feature level 8.
    attempts: int  #: The number of failed attempts.
    consumer: str  #: The worker that is processing the job; empty if there is none.
    wait_ms: int  #: The time until the next attempt, or until the worker's handler timeout.
    held_ms: int = 0  #: How long that worker has had the job.
    reason: str = ""  #: Why a dead letter's job has failed.


class QueueView:
    """Inspects the jobs of a queue without consuming them."""

    def __init__(self, connection: Connection, group: str) -> None:
        self._connection = connection
        self._group = group
        self._reader = JobReader(connection)

    async def peek(self, which: QueuePart, count: int) -> list[QueuedRecord]:
        """Return up to `count` jobs in state `which`. Raises UnknownOption, UnknownGroup, InvalidRequest."""
        if which not in get_args(QueuePart):
            expected = ", ".join(get_args(QueuePart))
            raise errors.UnknownOption(f"which: expected one of {expected}, got {which!r}")
        if which == "dead":
            return await self._dead(count)
        request = pb.InspectQueueRequest(group=self._group, max_records=count)
        answer = await self._connection.call(request, to_leader=True)
        if answer.awaits_worker and which != "in_flight":
            raise errors.InvalidRequest(
                f"the jobs of {self._group} cannot be listed: no worker has joined this queue yet",
                hint="the first worker names the queue's topics",
            )
        found: list[QueuedRecord] = []
        for topic, partition, queued in _chosen(answer.partitions, which):
            if len(found) == count:
                break
            place = pb.JobRange(topic=topic, partition=partition, first=queued.offset, count=1)
            for record in await self._reader.read_all(place, answer.token):
                job = _as_listed(record)
                found.append(
                    QueuedRecord(job, queued.attempts, queued.member, queued.wait_ms, queued.held_ms)
                )
        return found

    async def _dead(self, count: int) -> list[QueuedRecord]:
        """Return the newest dead letters of this queue that were not redriven."""
        after = [self._connection.session]
        request = pb.DescribeGroupRequest(group=self._group, after=after, with_redriven=True)
        described = await self._connection.call(request)
        if described.kind != entry_pb2.GROUP_QUEUE:
            raise errors.InvalidRequest(not_a_queue(self._group))
        if not described.dead_letters:
            return []
        topic = await self._connection.call(pb.DescribeTopicRequest(name=described.dead_letters, after=after))
        found: list[QueuedRecord] = []
        for each in topic.topic.partitions:
            redriven = [run for run in described.redriven if run.partition == each.partition]
            for offsets in _last_open(each.start_offset, each.high_watermark, redriven, _SEARCHED * count):
                place = pb.JobRange(
                    topic=described.dead_letters,
                    partition=each.partition,
                    first=offsets[0],
                    count=len(offsets),
                )
                for record in await self._reader.read_all(place, topic.token):
                    about = dict(record.headers)
                    if about.get(GROUP_HEADER) == self._group.encode():
                        attempts = int(about.get(ATTEMPTS_HEADER, b"0"))
                        reason = about.get(REASON_HEADER, b"").decode(errors="replace")
                        found.append(QueuedRecord(record, attempts, "", 0, reason=reason))
        found.sort(key=lambda each: (each.record.append_time_ms, each.record.offset))
        return found[-count:]


def _as_listed(record: Record[Any, Any]) -> Record[Any, Any]:
    """Return a job as it was sent. A hidden job has no position in its own topic yet."""
    if not record.topic.startswith(PREFIX) or not (topic := own_topic_of(record.headers)):
        return as_sent(record)
    headers = tuple(each for each in record.headers if each[0] != TOPIC_HEADER)
    return record._replace(topic=topic, partition=-1, offset=-1, headers=headers)


def _last_open(start: int, end: int, done: list[service_pb2.JobRange], most: int) -> Iterator[range]:
    """Yield the last `most` offsets from `start` to `end` that are in none of the ascending ranges `done`."""
    for run in (*reversed(done), pb.JobRange()):
        if offsets := range(max(start, run.first + run.count, end - most), end):
            yield offsets
            most -= len(offsets)
        end = min(end, run.first)


def _chosen(
    partitions: Iterable[service_pb2.QueuePartition], which: QueuePart
) -> Iterator[tuple[str, int, service_pb2.QueuedRecord]]:
    """Yield the topic, partition and record of each job in the state `which`, such as "delayed"."""
    for each in partitions:
        for record in each.records:
            if which == _part_of(record):
                yield each.topic, each.partition, record


def _part_of(record: service_pb2.QueuedRecord) -> QueuePart:
    if record.member:
        return "in_flight"
    return "delayed" if record.wait_ms else "ready"
