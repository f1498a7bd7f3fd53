"""connect() finds the working nodes from the address of one that knows no leader."""

import asyncio

import pytest

from quorumlog.client import AsyncClient, Client, NoLeader
from tests.support.flavours import synchronous

pytestmark = pytest.mark.slow


@pytest.mark.parametrize("connect", [AsyncClient, synchronous], ids=["async", "sync"])
async def test_the_working_nodes_may_be_slow_to_respond(cluster, connect):
    cut_off = cluster.followers()[0]
    cluster.isolate(cut_off)
    cluster.slow_clients(*(set(cluster.node_ids) - {cut_off}), delay_s=0.3)
    await asyncio.sleep(2)
    with pytest.raises(NoLeader), Client(cluster.address(cut_off), connect_timeout_ms=300):
        pass
    async with connect(cluster.address(cut_off)) as client:
        assert not await client.list_topics()
