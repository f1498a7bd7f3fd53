"""Reads the keys of stored records on the leader, for requests whose effect depends on them."""

from __future__ import annotations

from functools import partial
from typing import Final

from quorumlog.node.base.decoding import total_us, usual_us
from quorumlog.node.base.refusal import Refusal
from quorumlog.node.machine.topics import Topic
from quorumlog.node.raft_group.raft_group import RaftGroup
from quorumlog.node.reading.batch_loader import Batches
from quorumlog.node.reading.encoder import Encoder
from quorumlog.node.reading.selection import Isolation, Selection, TopicPartition, ignore_lost
from quorumlog.proto.deadline import Deadline
from quorumlog.proto.extras import MissingExtra
from quorumlog.proto.reason import Reason
from quorumlog.storage.archive.filtering import decode_unless_malformed
from quorumlog.storage.format.offset_index import BatchRow

READ_BYTES: Final = 1 << 20


async def has_keys(raft_group: RaftGroup, topic: Topic, deadline: Deadline) -> bool | None:
    """Return whether any record of a topic has a key, or None if the search has not ended by the deadline."""
    for number, partition in enumerate(list(topic.partitions)):
        place, position, end = TopicPartition(topic, number), 0, partition.next_offset
        while (position := max(position, partition.start_offset)) < end:
            if deadline.is_over:
                return None
            selected = await raft_group.reader.select(
                place, position, READ_BYTES, Isolation.UNCOMMITTED, on_lost=ignore_lost
            )
            keys, _ = await read_keys(raft_group.encoder, selected)
            if any(key is not None and offset >= position for offset, key in keys.items()):
                return True
            position = max(selected.next_offset, position + 1)
    return False


async def read_keys(encoder: Encoder, selected: Selection) -> tuple[dict[int, bytes | None], list[BatchRow]]:
    """Return the records' keys by offset, and the malformed batches. Raises Refusal."""
    batches = await encoder.batches(selected)
    async with encoder.conversions.writes.permit(total_us(batches)) as permit:  # it serves a change
        decode = partial(_keys, selected.place, batches)
        return await permit.run_in_thread(decode, usual_us(selected.records, selected.body_bytes))


def _keys(place: TopicPartition, batches: Batches) -> tuple[dict[int, bytes | None], list[BatchRow]]:
    keys: dict[int, bytes | None] = {}
    malformed: list[BatchRow] = []
    for row, body in batches:
        try:
            columns = decode_unless_malformed(row, body)
        except MissingExtra as error:  # readers and the cleaner must decode it, too
            where = f"{place.topic.name}/{place.number}: the batch at offset {row.base_offset}"
            raise Refusal(Reason.BAD_REQUEST, f"{where} cannot be decoded on the leader: {error}") from error
        if columns is None:
            malformed.append(row)
        elif columns.keys is not None:
            offsets = [row.base_offset + delta for delta in columns.offset_deltas]
            keys.update(zip(offsets, columns.keys, strict=True))
    return keys, malformed
