"""Doers: take jobs from a queue and acknowledge each, by the usual client of each side.

They return when the last acknowledgement came: what they wait for more jobs after that is no work.
"""

from __future__ import annotations

import asyncio
import time
from collections.abc import Awaitable, Callable, Sequence

from nats.aio.msg import Msg
from nats.js import api

from bench.peers.nats_client import connected
from quorumlog.client import AsyncClient

Do = Callable[[Sequence[str], str, int], Awaitable[float]]

_WORKERS = 5  # in one process
_AT_ONCE = 50  # jobs of one worker
_NATS_PENDING = 10_000  # for all workers; high enough not to limit them


async def _quorumlog(addresses: Sequence[str], target: str, count: int) -> float:
    left, last_s = count, 0.0

    async def work(client: AsyncClient) -> None:
        nonlocal left
        async with client.queue(target, group="bench", concurrency=_AT_ONCE, idle_ms=1_000) as queue:

            async def one() -> None:
                nonlocal left, last_s
                while left > 0 and (job := await queue.next_job()) is not None:
                    left -= 1
                    await job.ack()
                    last_s = time.perf_counter()

            await asyncio.gather(*(one() for _ in range(_AT_ONCE)))

    async with AsyncClient(list(addresses)) as client:
        await asyncio.gather(*(work(client) for _ in range(_WORKERS)))
    return last_s


async def _nats(addresses: Sequence[str], target: str, _count: int) -> float:
    """Use a push consumer, which is faster than fetch(). The server decides which process gets a job."""
    last_s = 0.0
    jobs: asyncio.Queue[Msg] = asyncio.Queue()

    async def one() -> None:
        nonlocal last_s
        while True:
            await (await jobs.get()).ack_sync(timeout=30)
            last_s = time.perf_counter()

    async with connected(addresses) as stream:
        for _ in range(_WORKERS):
            config = api.ConsumerConfig(deliver_subject=f"jobs.{target}", max_ack_pending=_NATS_PENDING)
            await stream.subscribe(target, "bench", jobs.put, stream=target, config=config, manual_ack=True)
        tasks = [asyncio.create_task(one()) for _ in range(_WORKERS * _AT_ONCE)]
        before_s = -1.0
        while before_s != last_s:
            before_s = last_s
            done, _ = await asyncio.wait(tasks, timeout=1)
            for task in done:
                task.result()
        for task in tasks:
            task.cancel()
    return last_s


DOERS: dict[str, Do] = {"quorumlog": _quorumlog, "nats": _nats}
