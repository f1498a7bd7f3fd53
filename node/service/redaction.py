"""Redaction: which offsets a request hides."""

from __future__ import annotations

import asyncio
from typing import Final

from quorumlog.node.raft_group.reader import Reader, TopicPartition
from quorumlog.node.raft_group.refusal import Refusal
from quorumlog.proto import service_pb2
from quorumlog.proto.batch import BatchError, decode_batch
from quorumlog.proto.extras import MissingExtra
from quorumlog.proto.reason import Reason

MAX_KEY_VALUES: Final = 1_000_000  # their offsets take 4 MB of an entry, and of each snapshot meanwhile
_READ_BYTES: Final = 1 << 20


async def offsets_to_redact(reader: Reader, place: TopicPartition, offset: int) -> list[int]:
    """Return the offsets to redact: this one and, in a compacted topic, all earlier ones with the same key.

    Otherwise the previous value would become the key's newest again. Raises Refusal, Corrupt.
    """
    if offset < place.partition.start_offset:  # trimmed, like all records before it
        return [offset]
    reader.check_offset(place, offset)
    is_compacted = place.topic.settings.is_compacted
    batches, _ = await _fetched(reader, place, offset, 0)
    if not is_compacted and all(batch.header.span == 1 for batch in batches):
        return [offset]
    key = dict(await asyncio.to_thread(_keys, place, batches)).get(offset)  # the cleaner must decode it, too
    if key is None or not is_compacted:
        return [offset]
    found: list[int] = []
    position = place.partition.start_offset
    while position < offset:
        batches, position = await _fetched(reader, place, position, _READ_BYTES)
        keys = await asyncio.to_thread(_keys, place, batches)
        found += [
            each for each, other in keys if other == key and place.partition.start_offset <= each < offset
        ]
        if len(found) >= MAX_KEY_VALUES:
            problem = f"the key has more than {MAX_KEY_VALUES:,} values: redact one of the older ones first"
            raise Refusal(Reason.BAD_REQUEST, f"{problem}, such as offset {found[MAX_KEY_VALUES - 1]}")
    return [*found, offset]


async def _fetched(
    reader: Reader, place: TopicPartition, offset: int, max_bytes: int
) -> tuple[list[service_pb2.FetchedBatch], int]:
    """Return batches from `offset` on, and the offset after them."""
    selected = await reader.select(place, offset, max_bytes)
    response = service_pb2.FetchResponse.FromString(await reader.message(selected))
    return list(response.batches), max(selected.next_offset, offset + 1)


def _keys(place: TopicPartition, batches: list[service_pb2.FetchedBatch]) -> list[tuple[int, bytes | None]]:
    """Return offset and key of each record."""
    found: list[tuple[int, bytes | None]] = []
    for batch in batches:
        try:
            columns = decode_batch(batch.header, batch.body)
        except (BatchError, MissingExtra) as error:
            where = f"{place.topic.name}/{place.number}: the batch at offset {batch.base_offset}"
            advice = f"trim the partition before offset {batch.base_offset + batch.header.span} first"
            raise Refusal(Reason.BAD_REQUEST, f"{where} cannot be decoded ({error}): {advice}") from error
        offsets = [batch.base_offset + delta for delta in columns.offset_deltas]
        found += zip(offsets, columns.keys or [None] * len(columns), strict=True)
    return found
