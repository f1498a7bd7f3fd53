"""A table's put() on a topic that has grown to many partitions."""

from __future__ import annotations

import time
from collections.abc import Sequence
from functools import partial
from typing import Final

from bench.measure import Sample
from bench.result import Result
from bench.run import Run, Sides
from quorumlog.client import AsyncClient

_PUTS: Final = 300


async def puts(run: Run) -> Sequence[Result]:
    """Compare the client's CPU time for 1,000 partitions with that for 10."""
    async with run.ours(1) as ours:
        await ours.client.create_topic("wide", 1_000)
        await ours.client.create_topic("narrow", 10)
        put = partial(_put, ours.client)
        series = await run.in_turn({ours.name: partial(put, "wide"), "narrow": partial(put, "narrow")})
        how = "client CPU per put() with 1,000 partitions; peer: with 10"
        return [run.result("aged-table-put", "ms", "lower", series, Sides(ours), how)]


async def _put(client: AsyncClient, topic: str) -> Sample:
    async with client.table(topic) as table:
        for number in range(_PUTS):  # the readers of all partitions start meanwhile
            await table.put(b"%d" % number, b"v")
        began_s = time.process_time()
        for number in range(_PUTS):
            await table.put(b"%d" % number, b"v")
        return Sample((time.process_time() - began_s) * 1000 / _PUTS)
