"""The tombstones of a key that is being redacted, which tell consumers to delete their copies.

Each partition with a record of the key gets one, because consumers see no order between partitions. They are
stored first, and the redaction then erases what precedes them. In the other order, a failure in between would
leave nothing from which a repeated call could tell the partitions.
"""

from __future__ import annotations

import asyncio
import time
from collections.abc import AsyncIterator
from dataclasses import dataclass

from quorumlog.node.base.refusal import Refusal
from quorumlog.node.base.yield_budget import yield_now
from quorumlog.node.config.node_config import Limits
from quorumlog.node.machine.result import Appended
from quorumlog.node.machine.topics import Topic
from quorumlog.node.raft_group.proposals import results_of
from quorumlog.node.raft_group.raft_group import RaftGroup
from quorumlog.node.reading.selection import DEFAULT_BYTES, Isolation
from quorumlog.node.requests.call import Call
from quorumlog.node.service import key_search
from quorumlog.node.service.appending.append_request import BATCH_US, AppendRequest
from quorumlog.node.service.redaction import ENTRIES_IN_FLIGHT
from quorumlog.proto import batch, records_pb2, service_pb2
from quorumlog.proto.deadline import Deadline
from quorumlog.proto.methods import Method
from quorumlog.proto.partitioning import partition_of_key
from quorumlog.proto.reason import Reason


@dataclass(frozen=True, slots=True)
class Tombstoned:
    """What is left to erase after a key has got its tombstones."""

    ends: dict[int, int]  # by partition: the tombstone's offset, or else where the search for the key ended
    replaced: dict[int, records_pb2.Record]  # by partition: the key's newest record before the tombstone
    raft_index: int

    def precedes(self, record: records_pb2.Record) -> bool:
        """Return whether a record is to be erased. A consumer would keep a later one, so the log does too."""
        return record.offset < self.ends.get(record.partition, 0)


async def refuse_if_deleted(raft_group: RaftGroup, topic: Topic, key: bytes) -> None:
    """Raise Refusal if a key's newest record is a tombstone, which a lagging consumer may still need."""
    # An aborted record can follow a committed tombstone, and an open transaction can hide one.
    for isolation in (Isolation.UNCOMMITTED, Isolation.COMMITTED)[: 1 + topic.has_transactions]:
        newest = await anext(_newest_by_partition(raft_group, topic, key, isolation), None)
        if newest is not None and not newest.HasField("value"):
            raise Refusal(
                Reason.BAD_REQUEST,
                f"{topic.name}: the key's newest record is a tombstone, and a consumer that has not read it "
                "yet would keep the key. Pass tombstone=True (--tombstone) to leave a tombstone, or "
                "tombstone=False (--no-tombstone) to erase it too",
            )


async def append_tombstones(
    raft_group: RaftGroup, topic: Topic, key: bytes, call: Call, limits: Limits, deadline: Deadline
) -> Tombstoned:
    """Append a key's tombstones, if the caller may produce to the topic. Raises Refusal, raft.errors.

    An existing tombstone is replaced: its headers may be personal data, or it may be about to expire.
    """
    ends = {number: each.next_offset for number, each in enumerate(topic.partitions)}
    found = _newest_by_partition(raft_group, topic, key, Isolation.UNCOMMITTED)
    replaced = {each.partition: each async for each in found}
    # A consumer can still have a key whose records were all trimmed or redacted.
    numbers = list(replaced) or [partition_of_key(key, len(topic.partitions))]
    writer = call.caller.calling(Method.PRODUCE)

    async def append_to(number: int) -> int:
        async with raft_group.conversions.writes.permit(BATCH_US) as permit:
            await permit.spend(BATCH_US)
            header, body = batch.encode_batch([batch.Record(None, key, (), time.time_ns() // 1_000_000)])
        tombstone = service_pb2.TopicBatch(
            topic=topic.name, topic_id=topic.topic_id, partition=number, header=header, body=body
        )
        append = AppendRequest.of_native(tombstone, writer, raft_group, limits)
        await append.check_contents(writer, raft_group)
        proposed = raft_group.consensus.propose(append.proposal(raft_group, call.owner), deadline.left_s)
        committed = await call.writes.follow(proposed)
        (appended,) = results_of(committed.result)
        assert isinstance(appended, Appended), f"expected an Appended result, got {appended!r}"
        ends[number] = appended.base_offset
        return committed.index

    raft_index = 0
    for first in range(0, len(numbers), ENTRIES_IN_FLIGHT):
        step = map(append_to, numbers[first : first + ENTRIES_IN_FLIGHT])
        for outcome in await asyncio.gather(*step, return_exceptions=True):
            if isinstance(outcome, BaseException):
                raise outcome
            raft_index = max(raft_index, outcome)
    return Tombstoned(ends, replaced, raft_index)


async def _newest_by_partition(
    raft_group: RaftGroup, topic: Topic, key: bytes, isolation: Isolation
) -> AsyncIterator[records_pb2.Record]:
    """Yield a key's newest record in each partition that has one, newest first."""
    index, ranges = await raft_group.keys.of(topic), key_search.readable_ranges(topic, isolation)
    search = key_search.KeySearch(raft_group, index, key, ranges, reverse=True, isolation=isolation)
    search.on_unreadable = lambda _place, _offsets: None  # the erasure warns of them
    while search.ranges:
        response = records_pb2.ConsumeRecordsResponse()
        await search.fill(response, key_search.Limits(1, DEFAULT_BYTES))
        for record in response.records:
            search.ranges.pop(record.partition, None)
            yield record
        await yield_now()
