"""Filling: topics of records with keys, and their compaction by a node."""

from __future__ import annotations

import asyncio
from collections.abc import Iterable, Sequence
from typing import Final

from quorumlog.client import AsyncClient
from quorumlog.client.aio import connection_of
from quorumlog.proto import service_pb2
from quorumlog.proto.batch import encode_columns

Keys = Sequence[bytes]

SEGMENT_BYTES: Final = 64 << 20  # the usual size
_FILLER_BYTES: Final = 1 << 20
_LOOK_AGAIN_S: Final = 0.05


def batch_of(topic: str, keys: Keys, value: bytes) -> service_pb2.TopicBatch:
    """Return a batch with a record for each key."""
    header, body = encode_columns([value] * len(keys), keys, [1] * len(keys), {})
    return service_pb2.TopicBatch(topic=topic, header=header, body=body)


async def write(client: AsyncClient, batches: Iterable[service_pb2.TopicBatch]) -> None:
    """Write some batches in one request: a producer would choose their size itself."""
    request = service_pb2.ProduceRequest(batches=batches)
    await connection_of(client).call(request, write=True)


async def end_segment(client: AsyncClient, segment_bytes: int = SEGMENT_BYTES) -> None:
    """Write to another topic until the segment has ended that was written to."""
    filler = (await client.ensure_topic("filler")).name
    value = bytes(_FILLER_BYTES - 1024)
    for _ in range(segment_bytes // _FILLER_BYTES + 1):
        await write(client, [batch_of(filler, [b"k"], value)])


async def begin_compaction(client: AsyncClient, topic: str) -> None:
    """Have the leader compact a topic: it looks for work every five seconds."""
    await client.alter_topic(topic, cleanup="compact", max_compaction_lag="1s")


async def compacted(client: AsyncClient, topic: str, records: int | None = None) -> int:
    """Wait until a topic is compacted, to `records` if that is known; return their size in the archive."""
    while True:
        archived = (await client.describe_topic(topic)).archived
        if archived is not None and records in (None, archived.records):
            return archived.bytes
        await asyncio.sleep(_LOOK_AGAIN_S)
