"""Consumers that share a topic while nodes fail, and what has to come of each task.

    workers     an ordered group: each task is seen, also twice
    processors  results and offsets in one entry: each task has one result
    jobs        a queue, whose results go along with the acknowledgement: each task has one result

When everything has healed the rest is done, and `check` compares the topics.
"""

from __future__ import annotations

import asyncio
import contextlib
import random
from collections import Counter
from collections.abc import AsyncIterator, Awaitable, Callable, Iterable, Mapping
from typing import Any, Final

from quorumlog.client import AlreadyDone, AsyncClient, GroupFenced, QuorumlogError

TASKS: Final = "chaos-tasks"
SEEN, PROCESSED, DONE = RESULTS = "chaos-seen", "chaos-processed", "chaos-done"
TOPICS: Final = {TASKS: 2, SEEN: 1, PROCESSED: 1, DONE: 1}
_QUICK: Final[dict[str, Any]] = {"session_timeout_ms": 10_000}
_REST_IDLE_MS: Final = 15_000  # longer than a session, and than a failed job waits


def place_of(record: Any) -> bytes:
    """Return what stands for a task in the results."""
    return b"%d/%d" % (record.partition, record.offset)


async def send_tasks(
    client: AsyncClient, rate: float, dice: random.Random, is_over: Callable[[], bool]
) -> None:
    """Send tasks; what is not delivered is no task."""
    async with client.producer() as producer:
        while not is_over():
            with contextlib.suppress(QuorumlogError):
                await producer.submit(TASKS, b"task", partition=dice.randrange(TOPICS[TASKS]))
            await asyncio.sleep(dice.expovariate(rate))


async def work(client: AsyncClient, idle_ms: int | None, dice: random.Random) -> None:
    """See `workers`."""
    async with (
        client.consumer(TASKS, group="workers", commit="manual", **_QUICK) as consumer,
        client.producer() as producer,
    ):
        while True:
            records = await consumer.getmany(idle_ms or 1_000, 20)
            if not records and idle_ms is not None:
                return
            for record in records:
                await producer.submit(SEEN, place_of(record))
            await producer.flush()
            with contextlib.suppress(GroupFenced):
                await consumer.commit()


async def process(client: AsyncClient, idle_ms: int | None, dice: random.Random) -> None:
    """See `processors`."""
    async with client.processor(TASKS, group="processors", idle_ms=idle_ms, **_QUICK) as processor:
        async for batch in processor:
            for record in batch:
                batch.send(PROCESSED, place_of(record))


async def do_jobs(client: AsyncClient, idle_ms: int | None, dice: random.Random) -> None:
    """See `jobs`. One in twenty fails at first."""

    async def do(job: Any) -> None:
        if job.attempt == 1 and dice.random() < 0.05:
            await job.nack(delay="0.2s")
            return
        with contextlib.suppress(AlreadyDone, GroupFenced):
            async with client.transaction() as transaction:
                transaction.send(DONE, place_of(job.record))
                transaction.ack(job)

    async with client.queue(TASKS, group="jobs", concurrency=4, idle_ms=idle_ms, **_QUICK) as queue:
        await queue.run(do)


TEAMS: Final[Mapping[str, Callable[[AsyncClient, int | None, random.Random], Awaitable[None]]]] = {
    "workers": work,
    "processors": process,
    "jobs": do_jobs,
}


def check(servers: Iterable[str]) -> list[str]:
    """Have the rest done, and return which tasks did not have what they should."""
    return asyncio.run(_check(list(servers)))


async def _check(servers: list[str]) -> list[str]:
    problems = []
    async with AsyncClient(servers) as client:
        await asyncio.gather(*(team(client, _REST_IDLE_MS, random.Random(1)) for team in TEAMS.values()))
        tasks = {place_of(record) async for record in _all(client, TASKS)}
        for topic in RESULTS:
            found = Counter([record.value or b"" async for record in _all(client, topic)])
            missing = sorted(tasks - found.keys())
            if missing:
                problems.append(f"{topic}: {len(missing)} of {len(tasks)} tasks are missing: {missing[:5]}")
            twice = [each for each, count in found.items() if count > 1]
            if twice and topic != SEEN:
                problems.append(f"{topic}: {len(twice)} tasks have several results: {twice[:5]}")
        if not tasks:
            problems.append("there were no tasks")
    return problems


async def _all(client: AsyncClient, topic: str) -> AsyncIterator[Any]:
    async with client.consumer(topic, end="latest", consistency="linearizable") as consumer:
        async for record in consumer:
            yield record
