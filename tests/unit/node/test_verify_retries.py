"""Online verify survives a broken connection, as other reads do."""

from quorumlog import AsyncClient
from quorumlog.testing.relay import Relay


async def test_a_stream_whose_connection_breaks_is_retried(node):
    seen = set()

    class Proxy(Relay):
        async def intercept(self, pipe, link, chunk):
            seen.add(pipe)
            if len(seen) == 1 and b"SumSegments" in chunk:
                raise ConnectionResetError
            return chunk

    async with Proxy() as proxy, AsyncClient(node.address) as client:
        await client.create_topic("events")
        last = (await client.status()).node("n1").applied_index
        direct = await client.sum_segments("n1", through_index=last)
        address = await proxy.serve("n1", "127.0.0.1:0", node.address, dialler="client")
        assert await client.sum_segments(address, through_index=last) == direct != []
    assert len(seen) > 1
