"""Builds the responses to stored requests, from the partitions of their records and the batches' offsets."""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from typing import Final, NamedTuple

from quorumlog.node.base.conversion_budget import Permit
from quorumlog.node.machine.producer.producer import StreamKey
from quorumlog.proto.records_pb2 import ProduceRecordsResponse

_RESPONSE_US: Final = 3
_POSITION_US: Final = 1
_STEP_POSITIONS: Final = 256


class Placement(NamedTuple):
    """Where the records of one request go."""

    topic_id: int
    partitions: Sequence[int]  # of each record


def responses_us(requests: int, records: int) -> int:
    """Return an estimate of the time that `responses_to` takes."""
    return requests * _RESPONSE_US + records * _POSITION_US


async def responses_to(
    placements: Sequence[Placement],
    base_offsets: Mapping[StreamKey, int],
    common: ProduceRecordsResponse,
    permit: Permit,
) -> list[bytes]:
    """Return the responses to requests whose records are consecutive. `common` has their other fields."""
    offsets = dict(base_offsets)
    suffix = common.SerializeToString()  # protobuf merges concatenated messages
    responses = []
    counted = 0
    for topic_id, partitions in placements:
        response = ProduceRecordsResponse()
        add = response.positions.add
        for partition in partitions:
            key = topic_id, partition
            add(partition=partition, offset=offsets[key])
            offsets[key] += 1
            counted += 1
            if not counted % _STEP_POSITIONS:
                await permit.spend(_STEP_POSITIONS * _POSITION_US)
        responses.append(response.SerializeToString() + suffix)
    await permit.spend(responses_us(len(responses), counted % _STEP_POSITIONS))
    return responses
