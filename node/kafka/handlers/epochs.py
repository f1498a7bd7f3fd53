"""OffsetForLeaderEpoch, with which a consumer checks after a leader change that its position is still valid.

Consumers read only committed records, so only a restore or a recreated topic can fail that check (KIP-320).
"""

from __future__ import annotations

from functools import partial

from quorumlog.node.base.decoding import longest_us, usual_us
from quorumlog.node.base.yield_budget import yield_now
from quorumlog.node.kafka.call import KafkaCall
from quorumlog.node.kafka.codec.errors import PARTITIONS
from quorumlog.node.kafka.codec.schema import Fields
from quorumlog.node.kafka.handlers.items import ReadBarrier, outcome
from quorumlog.node.raft_group.raft_group import RaftGroup
from quorumlog.node.reading.selection import Isolation, TopicPartition, ignore_lost
from quorumlog.proto.batch import ENCODING_MERGED, decode_checked_batch
from quorumlog.storage.archive.merging import parts_of


async def offset_for_leader_epoch(call: KafkaCall, request: Fields) -> Fields:
    """Return, for each partition, the highest epoch up to the requested one, and where that epoch ends."""
    barrier, brokers, raft_group = ReadBarrier(call), call.context.brokers, call.context.raft_group

    async def locate(name: str, query: Fields) -> Fields | None:
        await barrier()
        place, epoch = call.place(name, query["partition"]), query["leader_epoch"]
        if error := brokers.epoch_error(query["current_leader_epoch"]):
            raise error
        if not 0 <= epoch <= brokers.epoch:
            return None
        starts, end = raft_group.machine.leader_epochs.starts, place.partition.next_offset
        if epoch == brokers.epoch or raft_group.machine.leader_epochs.is_restored(
            raft_group.machine.applied_index
        ):
            return {"leader_epoch": epoch, "end_offset": end}
        if later := next((each for each in starts if each.epoch > epoch), None):
            end = await _first_offset_since(raft_group, place, later.raft_index)
        found = max((each.epoch for each in starts if each.epoch <= epoch), default=epoch)
        return {"leader_epoch": found, "end_offset": end}

    topics = []
    for topic in request["topics"]:
        partitions = [
            await outcome(locate(topic["topic"], each), PARTITIONS, partition=each["partition"])
            for each in topic["partitions"]
        ]
        topics.append({"topic": topic["topic"], "partitions": partitions})
    return {"topics": topics}


async def _first_offset_since(raft_group: RaftGroup, place: TopicPartition, raft_index: int) -> int:
    """Return the offset of the first retained batch in this entry or a later one, or else the end offset.

    The search starts at the end with growing steps, so that it rarely reads old files.
    """
    reader, offset_indexes = raft_group.reader, raft_group.machine.offset_indexes
    low = await reader.earliest(place)
    found = high = place.partition.next_offset
    step, is_merged = 1, False
    while (low := max(low, place.partition.start_offset)) < high:
        offset, step = max(high - step, (low + high) // 2), step * 4
        remote = await reader.look_up(partial(offset_indexes.remote_at, *place.key, offset))
        if remote is not None and remote.next_base <= raft_index:  # a tailing consumer needs no object store
            low = remote.ends[place.number]
            continue
        located = await reader.look_up(partial(offset_indexes.rows, *place.key, offset, 0, 1))
        if not located:
            high = offset
        elif (row := located[0][1]).raft_index < raft_index:
            low = row.next_offset
        else:
            found, high, is_merged = (
                row.base_offset,
                min(offset, row.base_offset),
                row.encoding == ENCODING_MERGED,
            )
        await yield_now()
    found = max(found, place.partition.start_offset)
    if not is_merged:
        return found
    selected = await reader.select(place, found, 0, Isolation.UNCOMMITTED, on_lost=ignore_lost)
    for row, body in await raft_group.encoder.batches(selected):
        async with raft_group.conversions.reads.permit(longest_us(row, body)) as permit:
            decode = partial(decode_checked_batch, row.header(), body)
            columns = await permit.run(decode, usual_us(row.count, len(body)))
        for base, _, _, part_index, _, _ in parts_of(row, columns, found):
            if part_index >= raft_index:
                return max(found, base)
    return selected.next_offset
