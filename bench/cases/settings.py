"""Keyed records over 100 partitions with one setting changed at a time, beside the defaults."""

from __future__ import annotations

from collections.abc import Sequence
from contextlib import AsyncExitStack
from functools import partial
from typing import Final

from bench.cases.encryption import with_new_key
from bench.load.settings import RECORDS, SAMPLED_SHARE, WRITERS
from bench.load.workers import Workers, client_cores, workers
from bench.measure import Sample
from bench.result import Result
from bench.run import Once, Run, Sides
from bench.sides import Ours

_PARTITIONS: Final = 100
_DEFAULTS: Final = "defaults"
# Each description is the title of a row on the performance page.
_SETTINGS: Final = {
    "tracing": f"tracing that samples {SAMPLED_SHARE:.0%}",
    "headers": "two headers on each record",
    "zstd": '`compression_type="zstd"`',
    "encryption": "encryption at rest",
    "threads": f"the blocking client, with {WRITERS} threads as the writers",
}
NAMES: Final = tuple(f"settings-{setting}-{work}" for setting in _SETTINGS for work in RECORDS)


async def costs(run: Run) -> Sequence[Result]:
    """Measure awaited writes, pipelined writes and a replay. Each setting has its own client process."""
    async with AsyncExitStack() as stack:
        plain = await stack.enter_async_context(run.ours())
        encrypted = await stack.enter_async_context(run.ours(settings=with_new_key()))
        clients: dict[str, Workers] = {}
        for setting in _DEFAULTS, *_SETTINGS:
            job = await _job(encrypted if setting == "encryption" else plain, setting)
            clients[setting] = await stack.enter_async_context(workers(1, job, "settings"))
        results = []
        for work, count in RECORDS.items():
            works: dict[str, Once] = {name: partial(_once, each, work) for name, each in clients.items()}
            series = await run.in_turn(works)
            for setting, title in _SETTINGS.items():
                compared = {plain.name: series[setting], _DEFAULTS: series[_DEFAULTS]}
                what = f"{title}; {count:,} records of 300 B with random keys over {_PARTITIONS} partitions"
                case = f"settings-{setting}-{work}"
                results.append(run.result(case, "records/s", "higher", compared, Sides(plain), what))
        return results


async def _job(ours: Ours, setting: str) -> dict[str, object]:
    topics = {work: f"{setting}-{work}" for work in RECORDS}
    for topic in topics.values():
        await ours.client.create_topic(topic, _PARTITIONS)
    return {"addresses": await ours.addresses(), "setting": setting, "topics": topics}


async def _once(client: Workers, work: str) -> Sample:
    (answer,) = answers = await client.all({"work": work})
    return Sample(answer["records"] / (answer["ended_s"] - answer["began_s"]), (), client_cores(answers))
