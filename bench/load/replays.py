"""Replays: read a topic from its start, one step for each record, by the fastest usual client of each side.

Each returns its duration in seconds, without the time to connect.
"""

from __future__ import annotations

import asyncio
import time
from collections.abc import Awaitable, Callable, Sequence

from bench.peers.nats_client import connected
from bench.peers.primaries import postgres_pool, valkey_client
from quorumlog.client import AsyncClient

_PAGE_RECORDS = 2_000


async def _quorumlog(addresses: Sequence[str], target: str, count: int) -> float:
    async with AsyncClient(list(addresses)) as client:
        began_s, seen = time.perf_counter(), 0
        async with client.consumer(target, end="latest") as consumer:
            async for _record in consumer:
                seen += 1
        assert seen == count, seen
        return time.perf_counter() - began_s


async def _nats(addresses: Sequence[str], target: str, count: int) -> float:
    """Read by an ordered push consumer with a callback, which is several times faster than fetch()."""
    seen, done = 0, asyncio.Event()

    async def see(_message: object) -> None:
        nonlocal seen
        seen += 1
        if seen == count:
            done.set()

    async with connected(addresses) as stream:
        began_s = time.perf_counter()
        pushed = await stream.subscribe(target, stream=target, ordered_consumer=True, cb=see)
        await done.wait()
        elapsed_s = time.perf_counter() - began_s
        await pushed.unsubscribe()
        return elapsed_s


async def _postgres(addresses: Sequence[str], target: str, count: int) -> float:
    query = f"select id, value from {target} where id > $1 order by id limit {_PAGE_RECORDS}"
    async with postgres_pool(addresses[0]) as pool:
        began_s, seen, last = time.perf_counter(), 0, 0
        while rows := await pool.fetch(query, last):
            for _row in rows:
                seen += 1
            last = rows[-1][0]
        assert seen == count, seen
        return time.perf_counter() - began_s


async def _valkey(addresses: Sequence[str], target: str, count: int) -> float:
    async with valkey_client(addresses[0]) as client:
        await client.ping()
        began_s, seen, after = time.perf_counter(), 0, b"-"
        while entries := await client.xrange(target, after, count=_PAGE_RECORDS):
            for _entry in entries:
                seen += 1
            after = b"(" + entries[-1][0]
        assert seen == count, seen
        return time.perf_counter() - began_s


REPLAYS: dict[str, Callable[[Sequence[str], str, int], Awaitable[float]]] = {
    "quorumlog": _quorumlog,
    "nats": _nats,
    "postgres": _postgres,
    "valkey": _valkey,
}
