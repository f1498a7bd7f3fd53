"""A process with part of a fleet: `python -m bench.load.fleet JOB`. It ends when its stdin is closed.

JOB      {"addresses", "target", "clients"}
order    {"writes", "interval_s"}: each client writes at a random time of the first interval, and then once in
         each further one. It skips the writes that it is too late for. Its first write also creates it.
answer   {"writes": [[began_s, ended_s], ...], "errors", "cpu_s", "connections"}; errors and cpu_s are totals
"""

from __future__ import annotations

import asyncio
import json
import os
import random
import sys
import time
from functools import cached_property
from typing import Any

import uvloop

from bench.footprint import connections
from quorumlog.client import AsyncClient, AsyncProducer, QuorumlogError

_PAYLOAD = bytes(100)
_NICE = 5  # a real fleet does not take the nodes' cores
_RETRY_S = 0.1


class Member:
    """One client with one producer, both with default settings."""

    def __init__(self, addresses: list[str], topic: str) -> None:
        self._addresses = addresses
        self._topic = topic
        self._producer: AsyncProducer[bytes, bytes] | None = None
        self.errors = 0

    async def run(self, writes: int, interval_s: float) -> list[tuple[float, float]]:
        """Return when each write began and ended."""
        first_s = time.perf_counter() + random.uniform(0, interval_s)
        spans = []
        ended_s = 0.0
        for number in range(writes):
            due_s = first_s + number * interval_s
            if due_s > ended_s:
                await asyncio.sleep(due_s - time.perf_counter())
                began_s = time.perf_counter()
                await self._write()
                ended_s = time.perf_counter()
                spans.append((began_s, ended_s))
        return spans

    @cached_property
    def _client(self) -> AsyncClient:
        return AsyncClient(self._addresses)

    async def _write(self) -> None:
        """Retry until it succeeds, or an early error would look like a fast write."""
        while True:
            try:
                if self._producer is None:
                    await self._client.connect()
                    self._producer = await self._client.producer().__aenter__()
                await self._producer.send(self._topic, _PAYLOAD)
            except QuorumlogError:
                self.errors += 1
                await asyncio.sleep(_RETRY_S)
            else:
                return


async def _serve(job: dict[str, Any]) -> None:
    members = [Member(job["addresses"], job["target"]) for _ in range(job["clients"])]
    print("{}", flush=True)
    while line := await asyncio.to_thread(sys.stdin.readline):
        order = json.loads(line)
        spans = await asyncio.gather(*(each.run(order["writes"], order["interval_s"]) for each in members))
        answer = {
            "writes": [span for some in spans for span in some],
            "errors": sum(each.errors for each in members),
            "cpu_s": time.process_time(),
            "connections": len(connections()),
        }
        print(json.dumps(answer), flush=True)
    os._exit(0)  # closing the clients is not measured


if __name__ == "__main__":
    os.nice(_NICE)
    uvloop.run(_serve(json.loads(sys.argv[1])))
