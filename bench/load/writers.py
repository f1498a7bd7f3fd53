"""Writers: one acknowledged write, by the usual client of each side.

A write is retried until a node acknowledges it. Our client does so by itself; for the others this module
retries, at another node if possible.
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
from quorumlog.client import AsyncClient, Tls

Write: TypeAlias = Callable[[bytes], Awaitable[object]]
_PAUSE_S = 0.01
_TIMEOUT_S = 30.0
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


_WRITERS: dict[str, Callable[[Sequence[str], str, float, Tls | None], AbstractAsyncContextManager[Write]]] = {
    "quorumlog": _quorumlog,
    "etcd": _etcd,
    "nats": _nats,
}


def writer(
    kind: str, addresses: Sequence[str], target: str, *, attempt_s: float = _TIMEOUT_S, tls: Tls | None = None
) -> AbstractAsyncContextManager[Write]:
    """Open connections; return a function that writes. `attempt_s`: the timeout of each attempt."""
    return _WRITERS[kind](addresses, target, attempt_s, tls)
