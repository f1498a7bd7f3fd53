"""A leader that is not yet ready to coordinate groups responds with errors that Kafka consumers retry."""

import asyncio
from unittest.mock import PropertyMock, patch

import pytest
from aiokafka import AIOKafkaConsumer
from aiokafka.consumer.group_coordinator import GroupCoordinator

from quorumlog.client import AsyncClient
from quorumlog.local.addresses import free_addresses
from quorumlog.node.service.group.classic.manager import ClassicManager
from tests.support.node.fixtures import start_node  # noqa: F401
from tests.support.waiting import UNIT_S, until


@pytest.mark.parametrize("api", ["JoinGroup", "SyncGroup", "Heartbeat", "OffsetFetch", "OffsetCommit"])
async def test_a_consumer_continues_after_its_request_came_too_early(start_node, monkeypatch, api):  # noqa: F811
    address = free_addresses(1)[0].client
    node = await start_node(kafka__listen=address)
    await node.create("t", 1)
    send, early = GroupCoordinator._send_req, []

    async def send_first_too_early(coordinator, request):
        if early or not type(request).__name__.startswith(api):
            return await send(coordinator, request)
        with patch.object(ClassicManager, "is_ready", PropertyMock(return_value=False)) as is_ready:
            response = await send(coordinator, request)
        early.append(is_ready.called)
        return response

    monkeypatch.setattr(GroupCoordinator, "_send_req", send_first_too_early)
    consumer = AIOKafkaConsumer(
        "t",
        bootstrap_servers=address,
        group_id="g",
        auto_offset_reset="earliest",
        enable_auto_commit=False,
        heartbeat_interval_ms=50,
    )
    async with asyncio.timeout(20 * UNIT_S), AsyncClient(node.address) as client, consumer:
        for value in b"before", b"after":
            await client.append("t", value, b"key")
            assert (await consumer.getone()).value == value
            await consumer.commit()
            await until(lambda: early)
    assert early == [True]
