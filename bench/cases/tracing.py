"""Tracing: what it costs a producer, and its nodes, if one batch of a hundred is sampled."""

from __future__ import annotations

import time
from collections.abc import Awaitable, Callable, Sequence
from functools import partial
from typing import TypeAlias

from bench.cases.pipelined import payloads, produce
from bench.load.tracing import SHARE, sampling, sending_traces
from bench.measure import Sample
from bench.result import Result
from bench.run import Run, Sides
from bench.sides import Ours
from quorumlog.client import AsyncClient
from quorumlog.client.producer.producer import AsyncProducer

_SIZE = 100
_VALUES = 500_000  # per repeat
_RECORDS = 50_000
_PLAIN = "without traces"

_Producer: TypeAlias = AsyncProducer[bytes, bytes]


async def pipelined(run: Run) -> Sequence[Result]:
    """Measure a producer with traces against one without: values in large batches, and single records."""
    values = payloads(_SIZE, compressible=False)

    async def many(producer: _Producer, topic: str) -> float:
        return _VALUES / await produce(producer, topic, values, _VALUES // len(values))

    async def singly(producer: _Producer, topic: str) -> float:
        began_s = time.perf_counter()
        for number in range(_RECORDS):
            await producer.submit(topic, values[number % len(values)])
        await producer.flush()
        return _RECORDS / (time.perf_counter() - began_s)

    # The first producer starts before this process knows of OpenTelemetry.
    async with sending_traces(), run.ours() as ours, ours.client.producer() as plain:
        topic = await ours.target()
        with sampling():
            async with AsyncClient(await ours.addresses()) as client, client.producer() as traced:
                return [
                    await _compared(run, ours, "tracing-values", partial(many, topic=topic), plain, traced),
                    await _compared(
                        run, ours, "tracing-records", partial(singly, topic=topic), plain, traced
                    ),
                ]


async def _compared(
    run: Run,
    ours: Ours,
    case: str,
    work: Callable[[_Producer], Awaitable[float]],
    plain: _Producer,
    traced: _Producer,
) -> Result:
    async def once(producer: _Producer) -> Sample:
        return Sample(await work(producer))

    series = await run.in_turn({ours.name: partial(once, traced), _PLAIN: partial(once, plain)})
    how = (
        f"{_VALUES:,} values in batches of 1 MiB"
        if case == "tracing-values"
        else f"{_RECORDS:,} single records"
    )
    what = (
        f"{_SIZE} B, {how}, pipelined; {SHARE:.0%} of the batches sampled, against a producer without traces"
    )
    return run.result(case, "records/s", "higher", series, Sides(ours), what)
