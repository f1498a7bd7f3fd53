"""Idle objects: a node's CPU for a request beside idle queues or groups, divided by that without them."""

from __future__ import annotations

from collections.abc import Awaitable, Callable, Sequence

from bench import machine
from bench.measure import Sample, closed_loop
from bench.result import Result
from bench.run import Run, Sides
from bench.sides import Ours

_QUEUES = 1_000
_GROUPS = 4_000
_AT_ONCE = 20  # while they are created
_ROUNDS = 6  # within a repeat the two nodes take turns, so that other load affects both alike


async def queues(run: Run) -> Sequence[Result]:
    """Measure an awaited write beside queues of another topic that have no workers."""
    async with run.ours(1) as alone, run.ours(1) as beside:
        for ours in (alone, beside):
            await ours.client.create_topic("written")
            await ours.client.create_topic("jobs")

        async def create() -> None:
            async with beside.client.queue("jobs", group=f"queue-{next(beside.numbers)}"):
                pass

        await closed_loop(create, _QUEUES, at_once=_AT_ONCE, most_s=float("inf"))
        async with alone.client.producer() as first, beside.client.producer() as second:

            async def write(ours: Ours) -> None:
                await (first if ours is alone else second).send("written", b"x")

            what = f"an awaited write beside {_QUEUES:,} idle queues"
            return [await _ratio(run, alone, beside, "idle-queues", what, write, 80)]


async def groups(run: Run) -> Sequence[Result]:
    """Measure the creation of a topic beside groups that have an offset and no members."""
    async with run.ours(1) as alone, run.ours(1) as beside:
        topic = await beside.target()

        async def create() -> None:
            await beside.client.commit_offsets(f"group-{next(beside.numbers)}", {(topic, 0): 0})

        await closed_loop(create, _GROUPS, at_once=_AT_ONCE, most_s=float("inf"))
        what = f"a new topic beside {_GROUPS:,} idle groups"
        return [await _ratio(run, alone, beside, "idle-groups", what, Ours.target, 40)]


async def _ratio(
    run: Run,
    alone: Ours,
    beside: Ours,
    case: str,
    what: str,
    request: Callable[[Ours], Awaitable[object]],
    count: int,
) -> Result:
    """`count`: requests in one round."""

    async def once() -> Sample:
        pids = alone.pids[0], beside.pids[0]
        before_s = [machine.cpu_s(pid) for pid in pids]
        for _ in range(_ROUNDS):
            for ours in (alone, beside):
                for _ in range(count):
                    await request(ours)
        alone_ms, beside_ms = (
            1000 * (machine.cpu_s(pid) - each_s) / (_ROUNDS * count)
            for pid, each_s in zip(pids, before_s, strict=True)
        )
        return Sample(beside_ms / alone_ms, figures={"alone_ms": alone_ms, "beside_ms": beside_ms})

    series = {beside.name: await run.repeat(once)}
    return run.result(
        case, "times", "lower", series, Sides(beside), f"CPU for {what}, against a node without them"
    )
