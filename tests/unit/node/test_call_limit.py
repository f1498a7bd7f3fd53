"""Clients wait for a node that has reached `limits.concurrent_calls`."""

from __future__ import annotations

import asyncio
from typing import Any

import pytest

from quorumlog.client import AsyncClient, QuorumlogError
from quorumlog.client.grpc import transport
from quorumlog.client.grpc.statuses import from_rpc
from tests.support.local_node import TIMEOUT_S, batch_of
from tests.support.node.fixtures import StartNode
from tests.support.waiting import until

CALLS = 8


async def consume(client: AsyncClient, group: str | None) -> None:
    async with client.consumer("orders", start="earliest", group=group) as consumer:
        assert (await anext(consumer)).value == b"first"


@pytest.mark.parametrize("group", [None, "billing"])
async def test_a_refused_call_is_retried(
    start_node: StartNode, monkeypatch: pytest.MonkeyPatch, group: str | None
) -> None:
    refusals = []

    def noting(error: Any, address: str) -> QuorumlogError:
        refusals.append(error)
        return from_rpc(error, address)

    monkeypatch.setattr(transport, "from_rpc", noting)
    node = await start_node(limits__concurrent_calls=str(CALLS))
    await node.create("orders")
    await node.produce(batch_of("orders", [b"first"]))
    async with asyncio.timeout(TIMEOUT_S), AsyncClient(node.address) as client:
        await client._connection._discovery  # its call would take the place of a stream
        streams = await node.open_streams("orders", CALLS)
        working = asyncio.create_task(consume(client, group))
        await until(lambda: bool(refusals), pause_s=0)
        for stream in streams:
            stream.cancel()
        await working
