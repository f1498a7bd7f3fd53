"""Tells the user when a command waits for an open Kafka transaction."""

from __future__ import annotations

import asyncio
from collections.abc import AsyncIterator, Sequence
from contextlib import asynccontextmanager, suppress
from typing import TYPE_CHECKING, Final

from quorumlog.command.terminal.output import print_info

if TYPE_CHECKING:
    from quorumlog.client.admin.describe import Topic
    from quorumlog.client.aio import AsyncClient

_CHECK_S: Final = 2.0


def open_transactions(topic: Topic) -> list[str]:
    """Return a line for each partition whose readers an open transaction holds back."""
    return [
        f"{topic.name}/{each.partition}: readers wait for a Kafka transaction at offset {each.open_offset}"
        for each in topic.partitions
        if each.open_offset is not None
    ]


@asynccontextmanager
async def noting_open_transactions(client: AsyncClient, topics: Sequence[str]) -> AsyncIterator[None]:
    """While the block runs, print one note if a transaction in these topics stays open between two checks."""
    task = asyncio.create_task(_note(client, topics))
    try:
        yield
    finally:
        task.cancel()


async def _note(client: AsyncClient, topics: Sequence[str]) -> None:
    from quorumlog.client.base.errors import QuorumlogError

    before: set[str] = set()
    while topics:
        await asyncio.sleep(_CHECK_S)
        with suppress(QuorumlogError):  # the command's own requests report it
            lines = {line for name in topics for line in open_transactions(await client.describe_topic(name))}
            if lasting := lines & before:
                print_info(f"{min(lasting)}; see `quorumlog producer ls`")
                return
            before = lines
