"""Online verify survives a broken connection, as other reads do."""

import asyncio
from contextlib import suppress

from quorumlog import AsyncClient


async def pipe(reader, writer):
    with suppress(OSError):
        while chunk := await reader.read(65_536):
            writer.write(chunk)
    writer.close()


async def test_a_stream_whose_connection_breaks_is_retried(node):
    host, port = node.address.rsplit(":", 1)
    handlers, writers = [], []

    async def forward(reader, writer):
        handlers.append(asyncio.current_task())
        writers.append(writer)
        if len(handlers) == 2:  # the first connection is for calls, the second for streams
            writer.transport.abort()
            return
        node_reader, node_writer = await asyncio.open_connection(host, int(port))
        await asyncio.gather(pipe(reader, node_writer), pipe(node_reader, writer))

    async with await asyncio.start_server(forward, "127.0.0.1", 0) as proxy:
        async with AsyncClient(node.address) as client:
            await client.create_topic("events")
            last = (await client.status()).node("n1").applied_index
            direct = await client.sum_segments("n1", through_index=last)
            address = f"127.0.0.1:{proxy.sockets[0].getsockname()[1]}"
            assert await client.sum_segments(address, through_index=last) == direct != []
        for writer in writers:  # gRPC keeps a connection open until its failed calls are garbage collected
            writer.transport.abort()
        await asyncio.gather(*handlers)
    assert len(handlers) > 2
