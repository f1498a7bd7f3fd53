"""A connection between nodes that broke while idle does not make a healthy node look unreachable."""

import asyncio
from contextlib import suppress

import pytest

from quorumlog import AsyncClient
from quorumlog.raft.base.status import PeerState


class Proxy:
    """Forwards connections. After `invalidate`, it resets each existing one when that next carries data."""

    def __init__(self, address):
        self._host, self._port = address.rsplit(":", 1)
        self._generation = 0
        self.connections = []
        self.was_reset = asyncio.Event()

    def invalidate(self):
        self._generation += 1

    async def forward(self, reader, writer):
        generation = self._generation
        self.connections.append(writer)
        node_reader, node_writer = await asyncio.open_connection(self._host, int(self._port))

        async def pipe(source, sink):
            with suppress(OSError):
                while chunk := await source.read(65_536):
                    if generation != self._generation:
                        writer.transport.abort()
                        self.was_reset.set()
                        break
                    sink.write(chunk)
            sink.close()

        await asyncio.gather(pipe(reader, node_writer), pipe(node_reader, writer))


@pytest.fixture
async def proxied(pair):
    """Yield a client of n1, and the proxy through which n1 reaches n2. The connection is open and idle."""
    leader, follower = pair
    proxy = Proxy(follower.address)
    async with await asyncio.start_server(proxy.forward, "127.0.0.1", 0) as server:
        address = f"127.0.0.1:{server.sockets[0].getsockname()[1]}"
        leader.engine.peers["n2"] = PeerState("n2", "", True, address, "", 0)
        async with AsyncClient(leader.address) as client:
            assert (await client.status()).node("n2").reachable
            yield client, proxy
        for connection in proxy.connections:
            connection.transport.abort()
        await asyncio.sleep(0.05)


async def test_status_reconnects(proxied):
    client, proxy = proxied
    await asyncio.sleep(0.2)  # gRPC follows a response with frames of its own
    proxy.invalidate()
    node = (await client.status()).node("n2")
    assert (node.reachable, node.error) == (True, "")
    assert proxy.was_reset.is_set()


async def test_the_retry_never_uses_the_broken_connection(proxied):
    client, proxy = proxied
    for _ in range(300):  # gRPC notices the failure in another thread, usually in time
        proxy.invalidate()
        assert (await client.status()).node("n2").error == ""


async def test_keepalive_finds_a_broken_connection_without_a_call(proxied):
    _, proxy = proxied
    await asyncio.sleep(0.2)
    proxy.invalidate()
    await asyncio.wait_for(proxy.was_reset.wait(), 10)
