"""A connection between nodes that broke while idle does not make a healthy node look unreachable."""

import asyncio

import pytest

from quorumlog import AsyncClient
from quorumlog.raft.base.status import PeerState
from quorumlog.testing.relay import Relay


class Proxy(Relay):
    """After `invalidate`, it resets each existing connection when that next carries data."""

    def __init__(self):
        super().__init__()
        self._invalid = set()
        self.was_reset = asyncio.Event()

    def invalidate(self):
        self._invalid = set(self.pipes)

    async def intercept(self, pipe, link, chunk):
        if pipe in self._invalid:
            self.was_reset.set()
            raise ConnectionResetError
        return chunk


@pytest.fixture
async def proxied(pair):
    """Yield a client of n1, and the proxy through which n1 reaches n2. The connection is open and idle."""
    leader, follower = pair
    async with Proxy() as proxy:
        address = await proxy.serve("n2", "127.0.0.1:0", follower.address, dialler="n1")
        leader.engine.peers["n2"] = PeerState("n2", "", True, address, "", 0)
        async with AsyncClient(leader.address) as client:
            assert (await client.status()).node("n2").reachable
            yield client, proxy


async def test_status_reconnects(proxied):
    client, proxy = proxied
    await asyncio.sleep(0.2)  # gRPC follows a response with frames of its own
    proxy.invalidate()
    node = (await client.status()).node("n2")
    assert (node.reachable, node.error) == (True, "")
    assert proxy.was_reset.is_set()


@pytest.mark.long
async def test_the_retry_never_uses_the_broken_connection(proxied):
    client, proxy = proxied
    for _ in range(300):  # gRPC notices the failure in another thread, usually in time
        proxy.invalidate()
        assert (await client.status()).node("n2").error == ""


@pytest.mark.long
async def test_keepalive_finds_a_broken_connection_without_a_call(proxied):
    _, proxy = proxied
    await asyncio.sleep(0.2)
    proxy.invalidate()
    await asyncio.wait_for(proxy.was_reset.wait(), 10)
