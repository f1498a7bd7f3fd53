"""A gRPC stream that is cancelled before it has a connection."""

from __future__ import annotations

import asyncio
import socket

from quorumlog.client.connection.endpoints import Target
from quorumlog.client.network.network_link import NetworkLink
from tests.support.waiting import UNIT_S


async def test_a_write_ends_when_its_stream_is_cancelled() -> None:
    """A producer has one writer: if that waited for ever, it would use no other node."""
    link = NetworkLink("test", fast_wire=False)
    with socket.create_server(("127.0.0.1", 0)) as silent:
        silent.setblocking(False)
        stream = link.open_produce(Target(f"127.0.0.1:{silent.getsockname()[1]}"))
        writing = asyncio.create_task(stream.write(b""))
        connection, _ = await asyncio.get_running_loop().sock_accept(silent)
        with connection:
            try:
                stream.cancel()
                async with asyncio.timeout(5 * UNIT_S):
                    assert not await writing
            finally:
                await link.close()
