"""Drives the cleaner of an embedded log: redactions and purges."""

from __future__ import annotations

import asyncio
import os
from contextlib import suppress

from tests.support.waiting import until

SETTINGS = {"log.segment_entries": 20, "log.segment_bytes": "64KiB"}


def is_on_disk(directory, secret):
    for path in directory.rglob("*"):
        with suppress(OSError):
            if secret in path.read_bytes():
                return True
    return False


async def purge(log):
    """Empty the log up to here, by a redaction in another topic."""
    await log.ensure_topic("other")
    async with log.producer() as producer:
        sent = await producer.send("other", b"OTHER-SECRET")
    await redact(log, "other", 0, sent.offset)


async def fill(log):
    await log.ensure_topic("other")
    async with log.producer() as producer:
        for _ in range(4):
            await producer.send("other", os.urandom(40_000))


def group_of(log):
    return log._node._parts.raft_group


def cleaner_of(log):
    return log._node._parts.services.cleaner


async def passes(log):
    """Wait until the cleaner has made one whole pass."""
    stats = cleaner_of(log).stats
    wanted = stats.passes + 2
    await until(lambda: stats.passes >= wanted)


async def redact(log, *place):
    """Redact a record, and wait until its bytes are gone."""
    await log.redact(*place)
    machine, segments = group_of(log).machine, group_of(log).log
    await until(lambda: not machine.redactions.topics and segments.first_index == machine.log_start)
    await passes(log)


async def send(log, *values, **options):
    async with log.producer() as producer:
        for value in values:
            await producer.send("orders", value, **options)


async def values(log):
    async with asyncio.timeout(20), log.consumer("orders", end="latest") as consumer:
        return sorted([record.value async for record in consumer])
