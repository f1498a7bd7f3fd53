"""Reads records and looks up offsets over the Kafka protocol."""

from __future__ import annotations

import asyncio

from kio.schema.errors import ErrorCode

from tests.support.kafka.wire import Wire, batches_of, records_of

LARGEST = -3
APPEND_TIME = {"message.timestamp.type": "LogAppendTime"}


def consumed(wire, offset=0, **limits):
    """Read partition 0 as a consumer does. Every response must move its position, until it is at the end."""
    records = []
    while offset < (fetched := wire.fetch("t", offset, **limits)).high_watermark:
        records += [each for each in records_of(fetched) if each.offset >= offset]
        assert batches_of(fetched)[-1].next_offset > offset
        offset = batches_of(fetched)[-1].next_offset
    assert offset == fetched.high_watermark
    return records


def found(wire, timestamp):
    result = wire.list_offset("t", timestamp, version=11)
    assert (result.error_code, result.leader_epoch) == (ErrorCode.none, -1)
    return result.offset, result.timestamp


async def ask(address, question):
    def run():
        with Wire(address) as wire:
            return question(wire)

    return await asyncio.to_thread(run)
