"""close_all(): the end of a client."""

from __future__ import annotations

import asyncio

from quorumlog.client.connection.connection import Connection
from quorumlog.client.consumer.consumer import AsyncConsumer
from quorumlog.client.consumer.evidence import Ending


def conclude_consumers(connection: Connection) -> None:
    """Tell the consumers that their client is closed by close(). Call it in the program's thread or task."""
    ending = Ending.of_close()
    for part in list(connection.consumers):
        if isinstance(part, AsyncConsumer):
            part._core.handover.conclude(ending)


async def close_all(connection: Connection, error: BaseException | None) -> None:
    """End all producers and consumers, though some of it fails; then the connections.

    If an error ends the client's block, they wait only a moment.
    """
    if connection.is_beyond_closing:
        await connection.close()
        return
    connection.check_here()
    kind = None if error is None else type(error)
    parts = [*connection.producers, *connection.consumers]
    try:
        ended = await asyncio.gather(
            *(part.__aexit__(kind, error, None) for part in parts), return_exceptions=True
        )
    finally:
        await connection.close()
    for failure in ended:
        if failure is not None:
            raise failure
