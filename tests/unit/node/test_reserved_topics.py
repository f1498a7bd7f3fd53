"""A user topic from the first release keeps working although its name is reserved now."""

from __future__ import annotations

from itertools import product

import pytest

from quorumlog.client import AsyncClient, InvalidRequest
from quorumlog.proto.delays import PARTITIONS
from tests.support.local_node import LocalNode, batch_of
from tests.support.node.requests import create_unchecked


@pytest.mark.parametrize(
    ("name", "partitions"),
    [
        *product(["_audit", "_later.7", "_later.20240101", "_later.orders"], [1, PARTITIONS]),
        ("_later.4096", 1),  # a queue could have this id
    ],
)
async def test_it_is_listed_written_read_and_deleted(node: LocalNode, name: str, partitions: int) -> None:
    await create_unchecked(node, name, partitions)
    await node.node._parts.services.group_manager._delete_lanes()
    async with AsyncClient(node.address) as client:
        assert [await client.ensure_topic(name)] == await client.list_topics()
        await node.produce(batch_of(name))
        assert (await node.fetch(name, 0)).high_watermark == 1
        await client.delete_topic(name)
        assert await client.list_topics() == []


async def test_no_setting_turns_it_into_the_audit_topic(node: LocalNode) -> None:
    await create_unchecked(node, "_audit")
    async with AsyncClient(node.address) as client:
        await client.alter_topic("_audit", retention="7d")
        with pytest.raises(InvalidRequest, match="retention_bytes"):
            await client.alter_topic("_audit", retention_bytes=1 << 20)
