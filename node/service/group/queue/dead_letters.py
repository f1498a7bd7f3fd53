"""DeadLetters: moves records of a queue that have failed too often to a topic of their own.

One command writes the copy and marks the original as done, so the record is moved exactly once or not at all.
"""

from __future__ import annotations

import asyncio
from dataclasses import replace

from quorumlog.node.base.yield_budget import yield_now
from quorumlog.node.machine.group.group import Group
from quorumlog.node.machine.reserved_topics import queue_id_of
from quorumlog.node.raft_group.proposals import PROPOSAL_S, proposal_of, results_of
from quorumlog.node.raft_group.raft_group import RaftGroup
from quorumlog.node.reading.selection import TopicPartition
from quorumlog.node.service.group.queue.ack_batcher import AckTarget
from quorumlog.node.service.group.queue.records import append_of, read_batches
from quorumlog.proto import entry_pb2
from quorumlog.proto.batch import (
    BatchError,
    BatchTooLarge,
    Header,
    Record,
)
from quorumlog.proto.batch_pb2 import DEAD_LETTERS
from quorumlog.proto.dead_letters import UNREAD_HEADER, Origin, dead_letter_headers
from quorumlog.proto.delays import QUEUE_HEADERS, TOPIC_HEADER, own_topic_of
from quorumlog.storage.errors import Corrupt, NotAuthentic


class DeadLetters:
    """Copies failed jobs to the dead-letter topic."""

    def __init__(self, raft_group: RaftGroup) -> None:
        self._raft_group = raft_group
        self._machine = raft_group.machine
        self._writing: dict[asyncio.Future[None], None] = {}  # each ends with one call of dead_letter()
        self._reading = asyncio.Lock()  # one batch per turn of the event loop: hundreds of jobs fail together

    async def dead_letter(
        self, group: Group, where: AckTarget, offset: int, attempts: int, reason: str, why: entry_pb2.GivenUp
    ) -> None:
        """Move a job to the dead-letter topic. Raises Refusal if it is already done, or raft.errors."""
        self._writing[ended := asyncio.get_running_loop().create_future()] = None
        try:
            await self._move(group, where, offset, attempts, reason, why)
        finally:
            del self._writing[ended]
            ended.set_result(None)

    async def flush(self) -> None:
        """Wait for the dead letters that are being written. They may copy a record that is now redacted."""
        if self._writing:
            await asyncio.wait(self._writing)

    async def _move(
        self, group: Group, where: AckTarget, offset: int, attempts: int, reason: str, why: entry_pb2.GivenUp
    ) -> None:
        source = self._machine.topics.with_id(where.place[0])
        target = self._machine.topics.with_id(group.settings.dead_letters)
        if source is None or target is None:
            return  # just deleted: the next check decides again
        place = TopicPartition(source, where.place[1])
        async with self._reading:
            await yield_now()
            record, problem = await self._read(place, offset)
        origin = Origin(group.name, source.name, place.number, offset)
        if queue_id_of(source) is not None:  # the job never had a position in its own topic
            origin = Origin(group.name, own_topic_of(record.headers), -1, -1)
        about = dead_letter_headers(**origin._asdict(), attempts=attempts, reason=reason)
        own = [each for each in record.headers if each[0] not in (*QUEUE_HEADERS, TOPIC_HEADER)]
        try:
            letter = self._unread(about, problem) if problem else replace(record, headers=(*own, *about))
            append, body = append_of(target, place.number, letter, DEAD_LETTERS)
        except BatchTooLarge as error:  # a Kafka producer's limit is on the compressed size
            append, body = append_of(target, place.number, self._unread(about, str(error)), DEAD_LETTERS)
        settle = where.settle_runs([(offset, offset + 1)])
        settle.require_open, settle.given_up = True, why
        settle.reason = (
            "its dead letter has the error"  # which can quote the job, and events are not redacted
        )
        operations = [entry_pb2.Operation(append=append), entry_pb2.Operation(settle=settle)]
        proposal = proposal_of(self._raft_group, operations, (body,))
        results_of((await self._raft_group.consensus.propose(proposal, PROPOSAL_S)).result)

    async def _read(self, place: TopicPartition, offset: int) -> tuple[Record, str]:
        """Return a job's record, or an empty one and why the record is unreadable."""
        problem = "the record was redacted, or removed by compaction"

        def on_lost(_place: TopicPartition, _offsets: range) -> None:
            nonlocal problem
            problem = "the record was lost with an object of tiered storage"

        def on_malformed(error: BatchError) -> None:
            nonlocal problem
            problem = str(error)[:200]

        try:
            batches, _ = await read_batches(
                self._raft_group, place, range(offset, offset + 1), 1, on_lost, on_malformed
            )
            for record in (each for batch in batches for each in batch.columns.records()):
                return record, ""
        except (Corrupt, NotAuthentic, BatchError) as error:
            problem = str(error)[:200]
        return Record(None), problem

    def _unread(self, headers: tuple[Header, ...], problem: str) -> Record:
        return Record(None, None, (*headers, (UNREAD_HEADER, problem.encode())), self._machine.time_ms)
