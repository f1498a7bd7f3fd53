"""Writers: one acknowledged write, by the usual client of each side.

A write is retried until a node acknowledges it. Our client does so by itself; for etcd and NATS this module
retries, at another node if possible. PostgreSQL and Valkey have no failover here.
"""

from __future__ import annotations

import asyncio
import itertools
from collections.abc import AsyncIterator, Awaitable, Callable, Sequence
from contextlib import AbstractAsyncContextManager, AsyncExitStack, asynccontextmanager
from typing import TypeAlias

import grpc.aio
from nats.errors import Error as NatsError
from nats.js.errors import Error as StreamError

from bench.peers.etcd_client import EtcdClient
from bench.peers.nats_client import connected
from bench.peers.primaries import postgres_pool, valkey_client
from quorumlog.client import AsyncClient, Tls

Write: TypeAlias = Callable[[bytes], Awaitable[object]]
_PAUSE_S = 0.01
_TIMEOUT_S = 30.0
_POOL_MAX = 32
_numbers = itertools.count()


@asynccontextmanager
async def _quorumlog(
    addresses: Sequence[str], target: str, _attempt_s: float, tls: Tls | None
) -> AsyncIterator[Write]:
    """Write to a topic; the client itself detects nodes that do not answer."""
    async with (
        AsyncClient(list(addresses), connect_timeout_ms=20_000, tls=tls) as client,
        client.producer() as producer,
    ):
        yield lambda payload: producer.send(target, payload)


@asynccontextmanager
async def _etcd(
    addresses: Sequence[str], target: str, attempt_s: float, tls: Tls | None
) -> AsyncIterator[Write]:
    """Write a new key each time; `target` is its prefix."""
    assert tls is None, "the etcd cluster has no TLS"
    async with AsyncExitStack() as stack:
        clients = [await stack.enter_async_context(EtcdClient(address)) for address in addresses]
        turn = 0

        async def write(payload: bytes) -> None:
            nonlocal turn
            key = f"{target}/{next(_numbers)}".encode()
            while True:
                asked = turn
                try:
                    return await clients[asked % len(clients)].put(key, payload, attempt_s)
                except grpc.aio.AioRpcError:
                    turn = max(turn, asked + 1)
                    await asyncio.sleep(_PAUSE_S)

        yield write


@asynccontextmanager
async def _nats(
    addresses: Sequence[str], target: str, attempt_s: float, tls: Tls | None
) -> AsyncIterator[Write]:
    """Write to a subject; nats-py finds another server by itself."""
    async with connected(addresses, attempt_s, tls) as stream:

        async def write(payload: bytes) -> object:
            while True:
                try:
                    return await stream.publish(target, payload, timeout=attempt_s)
                except (NatsError, StreamError, TimeoutError):
                    await asyncio.sleep(_PAUSE_S)

        yield write


@asynccontextmanager
async def _postgres(address: str, target: str, callers: int) -> AsyncIterator[Write]:
    insert = f"insert into {target} (value) values ($1)"
    async with postgres_pool(address, min(callers, _POOL_MAX)) as pool:
        yield lambda payload: pool.execute(insert, payload)


@asynccontextmanager
async def _valkey(address: str, target: str) -> AsyncIterator[Write]:
    """Send XADD and WAIT in one round trip. WAITAOF, which waits for a replica's fsync, takes a second."""
    async with valkey_client(address) as client:

        async def write(payload: bytes) -> None:
            pipeline = client.pipeline(transaction=False)
            _, replicas = await pipeline.xadd(target, {"value": payload}).wait(1, 0).execute()
            assert replicas

        yield write


def writer(
    kind: str,
    addresses: Sequence[str],
    target: str,
    *,
    attempt_s: float = _TIMEOUT_S,
    tls: Tls | None = None,
    callers: int = 1,
) -> AbstractAsyncContextManager[Write]:
    """Connect for `callers` coroutines; return a function that writes. `attempt_s` limits each attempt."""
    if kind == "postgres":
        return _postgres(addresses[0], target, callers)
    if kind == "valkey":
        return _valkey(addresses[0], target)
    return {"quorumlog": _quorumlog, "etcd": _etcd, "nats": _nats}[kind](addresses, target, attempt_s, tls)
