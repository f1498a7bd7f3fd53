"""The consumers of many keys take turns to open their streams."""

import asyncio
from contextlib import AsyncExitStack

import pytest

from quorumlog.client import AsyncClient, ProducerRecord
from quorumlog.client.base import errors
from quorumlog.client.connection.turns import AT_ONCE, Turns
from quorumlog.client.reads import key_stream
from quorumlog.proto.deadline import Deadline
from tests.support.node.fixtures import start_node  # noqa: F401
from tests.support.waiting import UNIT_S


@pytest.mark.parametrize("fast_wire", [True, False])
async def test_all_consumers_get_their_records_but_few_connect_at_once(start_node, monkeypatch, fast_wire):  # noqa: F811
    node, keys = await start_node(), [b"%d" % each for each in range(AT_ONCE + 10)]
    await node.create("t", 1)
    open_stream, opening, counts = key_stream._open, [], []

    async def counted(*arguments):
        opening.append(None)
        counts.append(len(opening))
        try:
            return await open_stream(*arguments)
        finally:
            opening.pop()

    monkeypatch.setattr(key_stream, "_open", counted)
    async with AsyncClient(node.address, fast_wire=fast_wire) as client, AsyncExitStack() as stack:
        consumers = [await stack.enter_async_context(client.consumer("t", key=key)) for key in keys]
        async with client.producer() as producer:
            await producer.send_records("t", [ProducerRecord(b"v", key) for key in keys])
        records = await asyncio.gather(*(each.getone() for each in consumers))
    assert [each.key for each in records] == keys
    assert max(counts) == AT_ONCE


async def test_a_silent_node_holds_up_only_its_own_consumers_and_only_until_their_deadline():
    turns, later = Turns(), Deadline.after(20 * UNIT_S)

    async def answer():
        return "answer"

    silent = [asyncio.create_task(turns.run("n1", asyncio.Event().wait, later)) for _ in range(AT_ONCE)]
    await asyncio.sleep(0)
    assert await turns.run("n2", answer, later) == "answer"
    with pytest.raises(errors.Timeout, match="other consumers"):
        await turns.run("n1", answer, Deadline.after(0.01))
    for task in silent:
        task.cancel()
    assert await turns.run("n1", answer, later) == "answer"
