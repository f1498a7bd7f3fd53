"""ListOffsets: the start, the end, or the first record at a time. It is linearizable on every node."""

from __future__ import annotations

from typing import Final

from quorumlog.node.kafka.call import KafkaCall
from quorumlog.node.kafka.codec.errors import PARTITIONS, ErrorCode, KafkaError
from quorumlog.node.kafka.codec.schema import Fields
from quorumlog.node.kafka.handlers.items import ReadBarrier, by_partition
from quorumlog.proto.batch import BatchError

_LATEST, _EARLIEST, _LARGEST_TIMESTAMP, _EARLIEST_LOCAL = -1, -2, -3, -4
_TIERED: Final = (-5, -6)  # nothing is in remote storage


async def list_offsets(call: KafkaCall, request: Fields) -> Fields:
    """Return each partition's start, end, or first offset at a timestamp; -1 if there is no such record.

    The result is linearizable on every node.
    """
    barrier, index = ReadBarrier(call), call.context.time_index

    async def locate(name: str, query: Fields) -> Fields | None:
        await barrier()
        place, timestamp = call.place(name, query["partition_index"]), query["timestamp"]
        call.client.positions.forget(place)  # the client is choosing a new position
        if timestamp == _LATEST:
            return {"offset": place.partition.next_offset}
        if timestamp in (_EARLIEST, _EARLIEST_LOCAL):
            return {"offset": place.partition.start_offset}
        if timestamp in _TIERED:
            return None
        try:
            found = await (
                index.largest(place) if timestamp == _LARGEST_TIMESTAMP else index.first_at(place, timestamp)
            )
        except BatchError:
            raise KafkaError(ErrorCode.corrupt_message) from None
        return None if found is None else {"offset": found.offset, "timestamp": found.timestamp_ms}

    return {"topics": await by_partition(request["topics"], PARTITIONS, locate)}
