"""A subscription by pattern outlives each of its topics, and the permission to read it."""

from __future__ import annotations

import asyncio
import re
from collections.abc import AsyncIterator
from typing import Any

import pytest

from quorumlog.client import AsyncClient, PermissionDenied
from tests.support.certificates import TestAuthority
from tests.support.node.access import tls_settings
from tests.support.node.fixtures import StartNode
from tests.support.waiting import UNIT_S

SUBSCRIPTIONS = pytest.mark.parametrize(
    "topics", [(re.compile("[ab]-.*"),), ("a-*", "b-*")], ids=["expression", "patterns"]
)


class Shop:
    """Topics a-1 and b-1; `app` may read both, by a grant for each."""

    def __init__(self, ops: AsyncClient, app: AsyncClient, grant_of_b: int) -> None:
        self.ops, self.app, self.grant_of_b = ops, app, grant_of_b

    async def send(self, topic: str) -> None:
        async with self.ops.producer() as producer:
            await producer.send(topic, topic.encode())


@pytest.fixture(scope="module")
def authority(tmp_path_factory: pytest.TempPathFactory) -> TestAuthority:
    return TestAuthority(tmp_path_factory.mktemp("authority"))


@pytest.fixture
async def shop(start_node: StartNode, authority: TestAuthority) -> AsyncIterator[Shop]:
    node = await start_node(**tls_settings(authority, "n1"))
    async with AsyncClient(node.address, tls=authority.client("ops")) as ops:
        await ops.grant("ops", ["admin", "produce", "consume"])
        for topic in ("a-1", "b-1", "out"):
            await ops.create_topic(topic)
        await ops.grant("app", ["consume"], topics=["a-*"], groups=["g"])
        await ops.grant("app", ["produce"], topics=["b-*", "out"])  # so it still sees b-1
        grant = await ops.grant("app", ["consume"], topics=["b-*"], groups=["g"])
        async with AsyncClient(node.address, tls=authority.client("app")) as app:
            yield Shop(ops, app, grant)


async def assigned(consumer: Any, topics: list[str]) -> None:
    """Read until the consumer has these topics."""
    async with asyncio.timeout(20 * UNIT_S):
        while sorted(each.topic for each in await consumer.assignment()) != topics:
            assert not await consumer.getmany(10)


async def test_a_deleted_topic_is_no_error(shop: Shop, caplog: pytest.LogCaptureFixture) -> None:
    is_held, go_on = asyncio.Event(), asyncio.Event()

    async def hold_back_the_leaders_messages(partitions: list[Any]) -> None:
        if ("a-2", 0) in partitions:
            is_held.set()
            await go_on.wait()

    async with shop.ops.consumer("*-*", group="g", on_assigned=hold_back_the_leaders_messages) as consumer:
        await assigned(consumer, ["a-1", "b-1"])
        await shop.ops.create_topic("a-2")
        await is_held.wait()
        await shop.ops.delete_topic("b-1")
        async with asyncio.timeout(20 * UNIT_S):
            while "topic b-1 is excluded from the subscription" not in caplog.text:
                assert not await consumer.getmany(10)
        go_on.set()
        await shop.send("a-1")
        assert (await consumer.getone()).topic == "a-1"


@pytest.mark.slow
@SUBSCRIPTIONS
async def test_a_lost_permission_ends_only_that_topic(
    shop: Shop, topics: tuple[Any, ...], caplog: pytest.LogCaptureFixture
) -> None:
    async with shop.app.consumer(*topics, group="g", session_timeout_ms=2_000) as consumer:
        await assigned(consumer, ["a-1", "b-1"])
        await shop.ops.revoke(shop.grant_of_b)
        await shop.send("b-1")
        await assigned(consumer, ["a-1"])
        await shop.send("a-1")
        assert (await consumer.getone()).topic == "a-1"
        assert await consumer.getmany(0) == []
    assert "topic b-1 is excluded from the subscription" in caplog.text
    async with shop.app.consumer(*topics, group="g") as restarted:
        await assigned(restarted, ["a-1"])


async def test_process_outlives_the_permission_for_a_record_in_flight(shop: Shop) -> None:
    async def handle(record: Any, results: Any) -> None:
        results.send("out", record.value)
        if record.topic == "b-1":
            await shop.ops.revoke(shop.grant_of_b)
            await shop.send("a-1")

    await shop.send("b-1")
    working = asyncio.create_task(shop.app.process("a-*", "b-*", group="g", handler=handle))
    async with asyncio.timeout(20 * UNIT_S):
        while not working.done() and await shop.ops.end_offsets("out") == {0: 0}:  # noqa: ASYNC110
            await asyncio.sleep(0.02)
    working.cancel()
    with pytest.raises(asyncio.CancelledError):
        await working
    assert [record.value async for record in shop.ops.consumer("out", end="latest")] == [b"a-1"]


async def test_a_denied_name_or_group_is_still_an_error(shop: Shop) -> None:
    await shop.ops.revoke(shop.grant_of_b)
    for topic, group in [("b-1", "g"), ("b-*", "g"), (re.compile("a-.*"), "other")]:
        with pytest.raises(PermissionDenied):
            await shop.app.consumer(topic, group=group).start()
