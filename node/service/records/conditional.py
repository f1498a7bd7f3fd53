"""Reads the records of a request, and its condition on their key, if it has one."""

from __future__ import annotations

from collections.abc import Sequence
from typing import Final

from quorumlog.node.base.conversion_budget import Permit
from quorumlog.node.base.refusal import Refusal
from quorumlog.node.machine.topics import Topic
from quorumlog.node.service.appending.key_conditions import KeyCondition
from quorumlog.proto.reason import Reason
from quorumlog.proto.records_pb2 import ConditionalRecords, ProduceRecordsRequest, Record
from quorumlog.proto.service_pb2 import NewestRecord

_COMPARISON_US: Final = 1


def records_of(request: ProduceRecordsRequest) -> Sequence[Record]:
    """Return the records that a request appends."""
    return request.conditional.records if request.HasField("conditional") else request.records


async def condition_of(topic: Topic, conditional: ConditionalRecords, permit: Permit) -> KeyCondition:
    """Return what must hold for these records to be stored. Raises Refusal unless they share a key."""
    key = conditional.records[0].key
    for number, record in enumerate(conditional.records):
        if not record.HasField("key") or record.key != key:
            problem = "expected a key, and the same one in all records, because the condition is on that key"
            raise Refusal(Reason.BAD_REQUEST, f"conditional.records[{number}]: {problem}")
        await permit.spend(_COMPARISON_US)
    newest = NewestRecord()
    if conditional.HasField("if_unchanged"):
        read = conditional.if_unchanged
        if read.HasField("key") and read.key != key:  # GUARD_FAILED would make the caller retry for ever
            raise Refusal(Reason.BAD_REQUEST, "conditional.if_unchanged: it has another key than the records")
        newest = NewestRecord(
            partition=read.partition, offset=read.offset, append_time_ms=read.append_time_ms
        )
    return KeyCondition(topic, key, newest)
