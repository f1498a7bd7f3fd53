"""A reverse consumer over offsets that have no record."""

import asyncio

import pytest

import quorumlog
from quorumlog.client.consumer.reverse_cursor import FIRST_STEP
from tests.support.waiting import UNIT_S


@pytest.mark.parametrize(("redacted", "kept"), [(1, 1), (FIRST_STEP + 1, 2)])
async def test_it_ends_when_the_oldest_offsets_are_a_gap(tmp_path, redacted, kept):
    async with quorumlog.open_async(tmp_path, settings={"log.clean_mb_per_s": 0}) as log:
        await log.create_topic("t")
        async with log.producer() as producer:
            for _ in range(redacted + kept):
                await producer.send("t", b"value")
        for offset in range(redacted):
            await log.redact("t", 0, offset)
        async with asyncio.timeout(10 * UNIT_S), log.consumer("t", reverse=True) as consumer:
            offsets = [record.offset async for record in consumer]
    assert offsets == list(range(redacted, redacted + kept))[::-1]
