"""A loop without asyncio beside the same loop with it, on a cluster and on an embedded log."""

from __future__ import annotations

import statistics
from collections.abc import Mapping, Sequence
from contextlib import AsyncExitStack
from functools import partial

from bench import machine
from bench.load.workers import Workers, workers
from bench.measure import Sample
from bench.result import Better, Result
from bench.run import Run

# Per repeat. The submitted records are more than a buffer holds.
_COUNTS = {"submit": 300_000, "send": 500, "jobs": 20_000}
_EMBEDDED_COUNTS = {"replay": 10_000, "ack": 500}
_CALLS = {"jobs": "next() and ack_nowait()", "ack": "next() and ack()", "replay": "send() and next()"}


async def cluster(run: Run) -> Sequence[Result]:
    """Measure Client beside AsyncClient."""
    async with AsyncExitStack() as stack:
        ours = await stack.enter_async_context(run.ours())
        programs = {}
        for api in ("plain", "async"):
            job = {"api": api, "addresses": await ours.addresses(), "target": await ours.target()}
            programs[api] = await stack.enter_async_context(workers(1, job, "plain"))
        others = {"AsyncClient": programs["async"]}
        return [
            await _compared(run, f"plain-{call}", call, "higher", programs["plain"], others, ours.conditions)
            for call in _COUNTS
        ]


async def embedded(run: Run) -> Sequence[Result]:
    """Measure open() beside open_async(), and awaited appends, their replay and jobs beside sqlite3."""
    async with AsyncExitStack() as stack:
        programs = {}
        for api in ("plain", "async", "sqlite3"):
            job = {"api": api, "directory": str(stack.enter_context(run.new_directory())), "target": "bench"}
            programs[api] = await stack.enter_async_context(workers(1, job, "plain"))
        plain, awaiting, sqlite = programs.values()
        log = "embedded log, sync always"
        beside = f"{log}; sqlite3: WAL, synchronous=FULL, a commit per row"
        others = {"with asyncio": awaiting, "sqlite3": sqlite}
        return [
            await _compared(
                run, "embedded-submit", "submit", "higher", plain, {"with asyncio": awaiting}, log
            ),
            await _compared(run, "embedded-awaited", "send", "lower", plain, others, beside),
            await _compared(run, "embedded-replay", "replay", "higher", plain, others, beside),
            await _compared(run, "embedded-jobs", "ack", "lower", plain, others, beside),
        ]


async def _compared(
    run: Run,
    case: str,
    call: str,
    better: Better,
    ours: Workers,
    others: Mapping[str, Workers],
    conditions: str,
) -> Result:
    """Return the rate if higher is better, else the median latency."""
    count = (_COUNTS | _EMBEDDED_COUNTS)[call]
    if call == "replay":
        for program in (ours, *others.values()):
            await program.all({"call": "send", "count": count})

    async def once(program: Workers) -> Sample:
        (answer,) = await program.all({"call": call, "count": count})
        times_s = answer["times_s"]
        value = count / answer["elapsed_s"] if better == "higher" else statistics.median(times_s) * 1000
        return Sample(value, times_s, {"cpu_us_client": answer["cpu_s"] / count * 1e6})

    series = await run.in_turn({name: partial(once, each) for name, each in {"": ours, **others}.items()})
    measured = series.pop("")
    calls = _CALLS.get(call, f"{call}()")
    what = f"100 B, one {calls} per record, {count:,} per repeat, each side in a process of its own"
    about = "; ".join((what, conditions, f"{len(measured.values)} repeats", machine.described()))
    unit = "records/s" if better == "higher" else "ms"
    return Result(case, unit, better, measured, about, series, figures={"fdatasync_ms": run.sync_ms})
