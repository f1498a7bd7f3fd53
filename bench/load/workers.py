"""Workers: clients in other processes, see worker.py."""

from __future__ import annotations

import asyncio
import json
import sys
from collections.abc import AsyncIterator, Mapping, Sequence
from contextlib import AsyncExitStack, asynccontextmanager
from dataclasses import dataclass
from typing import Any

from bench.measure import CLIENT_CORES

_LINE_BYTES = 64 * 1024 * 1024  # an answer contains the latency of each operation


@dataclass(frozen=True, slots=True)
class Worker:
    """One process. Orders and answers are lines of JSON."""

    process: asyncio.subprocess.Process

    async def answer(self) -> Any:
        """Return the next line. Raises EOFError if the process has ended."""
        assert self.process.stdout is not None
        line = await self.process.stdout.readline()
        if not line:
            raise EOFError("a worker has ended; see its output")
        return json.loads(line)

    async def order(self, what: Mapping[str, object]) -> Any:
        """Send an order, and return the answer."""
        assert self.process.stdin is not None
        self.process.stdin.write(json.dumps(what).encode() + b"\n")
        return await self.answer()


class Workers:
    """Several workers with the same job."""

    def __init__(self, workers: list[Worker]) -> None:
        self._workers = workers

    async def kill(self) -> None:
        """Kill their processes, and wait until they are gone."""
        for worker in self._workers:
            worker.process.kill()
            await worker.process.wait()

    async def all(self, order: Mapping[str, object]) -> list[Any]:
        """Send an order to all workers, and return their answers."""
        return list(await asyncio.gather(*(worker.order(order) for worker in self._workers)))


def client_cores(answers: Sequence[Mapping[str, Any]]) -> dict[str, float]:
    """Return the CPU use of the busiest worker, as a figure of a sample."""
    return {CLIENT_CORES: max(each["cpu_s"] / (each["ended_s"] - each["began_s"]) for each in answers)}


@asynccontextmanager
async def workers(count: int, job: Mapping[str, object], module: str = "worker") -> AsyncIterator[Workers]:
    """Start `count` processes for a job, wait until they are ready, and stop them at the end."""
    async with AsyncExitStack() as stack:
        started = [await stack.enter_async_context(_started(job, module)) for _ in range(count)]
        for worker in started:
            await worker.answer()
        yield Workers(started)


@asynccontextmanager
async def _started(job: Mapping[str, object], module: str) -> AsyncIterator[Worker]:
    process = await asyncio.create_subprocess_exec(
        *(sys.executable, "-m", f"bench.load.{module}", json.dumps(job)),
        stdin=asyncio.subprocess.PIPE,
        stdout=asyncio.subprocess.PIPE,
        limit=_LINE_BYTES,
    )
    assert process.stdin is not None
    try:
        yield Worker(process)
    finally:
        process.stdin.close()
        try:
            await asyncio.wait_for(process.wait(), 10)
        except TimeoutError:
            process.kill()
            await process.wait()
