"""A cancellation is never lost: a task that outlives it keeps `close()` from returning."""

import asyncio

from quorumlog.client.connection.endpoints import Target
from quorumlog.client.network.network_link import NetworkLink
from quorumlog.local.addresses import free_ports


async def test_a_read_is_cancelled_at_any_moment_while_its_stream_fails_to_open():
    link, nobody = NetworkLink("test", fast_wire=False), Target(f"127.0.0.1:{free_ports(1)[0]}")
    for number in range(600):
        reading = asyncio.create_task(link.open_join(nobody).read())
        for _ in range(number % 30):
            await asyncio.sleep(0)
        was_running = reading.cancel()
        await asyncio.gather(reading, return_exceptions=True)
        assert reading.cancelled() == was_running
    await link.close()
