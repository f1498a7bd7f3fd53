"""DeadLetters: moves records of a queue that have failed too often to a topic of their own.

One command writes the copy and marks the original as done, so the record is moved exactly once or not at all.
"""

from __future__ import annotations

import asyncio
from dataclasses import replace
from typing import Final

from quorumlog.node.base.decoding import longest_us, parse_batch
from quorumlog.node.base.yield_budget import yield_now
from quorumlog.node.machine.group.group import Group
from quorumlog.node.machine.topics import Topic
from quorumlog.node.raft_group.proposals import PROPOSAL_S, proposal_of, results_of
from quorumlog.node.raft_group.raft_group import RaftGroup
from quorumlog.node.reading.selection import Isolation, TopicPartition
from quorumlog.node.service.group.queue.ack_batcher import AckTarget
from quorumlog.proto import entry_pb2, service_pb2
from quorumlog.proto.batch import (
    BatchError,
    BatchTooLarge,
    Header,
    Record,
    check_batch,
    encode_batch,
)
from quorumlog.proto.dead_letters import UNREAD_HEADER, dead_letter_headers
from quorumlog.storage.errors import Corrupt, NotAuthentic

_UNLIMITED: Final = 1 << 31  # the record was already accepted, so producer limits do not apply


class DeadLetters:
    """Copies failed jobs to the dead-letter topic."""

    def __init__(self, raft_group: RaftGroup) -> None:
        self._raft_group = raft_group
        self._machine = raft_group.machine
        self._reading = asyncio.Lock()  # one batch per turn of the event loop: hundreds of jobs fail together

    async def dead_letter(
        self, group: Group, where: AckTarget, offset: int, attempts: int, reason: str, why: entry_pb2.GivenUp
    ) -> None:
        """Move a job to the dead-letter topic. Raises Refusal if it is already done, or raft.errors."""
        source = self._machine.topics.with_id(where.place[0])
        target = self._machine.topics.with_id(group.settings.dead_letters)
        if source is None or target is None:
            return  # just deleted: the next check decides again
        place = TopicPartition(source, where.place[1])
        headers = dead_letter_headers(
            group=group.name,
            topic=source.name,
            partition=place.number,
            offset=offset,
            attempts=attempts,
            reason=reason,
        )
        async with self._reading:
            await yield_now()
            record = await self._read(place, offset, headers)
        try:
            append, body = _append(target, place.number, record)
        except BatchTooLarge as error:  # a Kafka producer's limit is on the compressed size
            append, body = _append(target, place.number, self._unread(headers, str(error)))
        settle = where.settle_runs([(offset, offset + 1)])
        settle.require_open, settle.given_up, settle.reason = True, why, reason
        operations = [entry_pb2.Operation(append=append), entry_pb2.Operation(settle=settle)]
        proposal = proposal_of(self._raft_group, operations, (body,))
        results_of((await self._raft_group.consensus.propose(proposal, PROPOSAL_S)).result)

    async def _read(self, place: TopicPartition, offset: int, headers: tuple[Header, ...]) -> Record:
        """Read a job's record and add `headers`. If it is unreadable, return a placeholder that says why."""
        reader = self._raft_group.reader
        problem = "the record was redacted, or removed by compaction"

        def on_lost(_place: TopicPartition, _offsets: range) -> None:
            nonlocal problem
            problem = "the record was lost with an object of tiered storage"

        try:
            selected = await reader.select(place, offset, 1, Isolation.COMMITTED, on_lost=on_lost)
            message = await self._raft_group.encoder.message(selected)
            for fetched in service_pb2.FetchResponse.FromString(message).batches:
                check_batch(fetched.header, fetched.body)
                work_us = longest_us(fetched.header, fetched.body)
                async with self._raft_group.conversions.writes.permit(work_us) as permit:
                    batch = await parse_batch(fetched.header, fetched.body, permit)
                delta = offset - fetched.base_offset
                for record in batch.between(delta, delta + 1).records():
                    return replace(record, headers=(*record.headers, *headers))
        except (Corrupt, NotAuthentic, BatchError) as error:
            problem = str(error)[:200]
        return self._unread(headers, problem)

    def _unread(self, headers: tuple[Header, ...], problem: str) -> Record:
        return Record(None, None, (*headers, (UNREAD_HEADER, problem.encode())), self._machine.time_ms)


def _append(topic: Topic, near: int, record: Record) -> tuple[entry_pb2.Append, bytes]:
    """Build the append of a dead letter to partition `near`, modulo the topic's partition count."""
    header, body = encode_batch([record], max_record_bytes=_UNLIMITED)
    partition = near % len(topic.partitions)
    return entry_pb2.Append(topic_id=topic.topic_id, partition=partition, batch=header), body
