"""Producers and consumers at work while nodes hang, are slow, refuse and vanish: both promises hold."""

from __future__ import annotations

import asyncio
import random
from typing import Any

import pytest

from quorumlog.client import AsyncClient, OutcomeUnknown, ProducerRecord, QuorumlogError, TopicReplaced
from tests.explore.promises.ledger import Ledger
from tests.explore.promises.rounds import DEADLINE_S, PromiseBroken, ended, reported, rounds
from tests.explore.promises.weather import Weather
from tests.support.client.clusters import addresses
from tests.support.fake_node import FakeCluster
from tests.support.nodes import StartCluster
from tests.support.waiting import UNIT_S

HASTY = {"connect_timeout_ms": 2000, "request_timeout_ms": 2000, "attempt_timeout_ms": 200}


@pytest.mark.sample(2, reason="its cases are more seeds of one search")
@pytest.mark.fake_nodes
async def test_senders_under_random_faults(cluster: FakeCluster) -> None:
    for seed, dice in rounds():
        with reported(seed):
            cluster.create("one")
            async with AsyncClient(addresses(cluster), **HASTY) as client:
                await send_in_bad_weather(client, cluster, dice)


async def send_in_bad_weather(client: AsyncClient, cluster: FakeCluster, dice: random.Random) -> None:
    ledger = Ledger()
    options = {
        "delivery_timeout_ms": dice.choice((200, 3000, 3000)),
        "buffer_memory": dice.choice((500, 1 << 20, 1 << 20)),
        "max_batch_size": dice.choice((100, 1 << 20)),
        "enable_idempotence": dice.random() < 0.8,
    }
    async with client.producer(**options) as producer:
        async with Weather(cluster, dice):
            for number in range(80):
                await send_some(producer, ledger, number, dice)
        # The ledger asks each delivery for its outcome; flush() raises for the others.
        await ended("flushing", producer.flush())
        await ledger.settle(cluster)


async def send_some(producer: Any, ledger: Ledger, number: int, dice: random.Random) -> None:
    values = [b"%d-%d" % (number, at) for at in range(dice.choice((1, 3, 20)))]
    taken: list[Any] = []
    kind = dice.randrange(4)
    if kind == 0:
        outcome = await ended("submit", producer.submit("one", values[0]))
        taken += [] if isinstance(outcome, Exception) else [outcome]
    elif kind == 1:
        outcome = await ended("send", producer.send("one", values[0]))
        if not isinstance(outcome, Exception) or getattr(outcome, "outcome_unknown", False):
            ledger.perhaps(values[0])
    elif kind == 2:
        outcome = await ended("submit_many", producer.submit_many("one", values, accepted=taken))
    else:
        records = [ProducerRecord(value) for value in values]
        outcome = await ended("submit_records", producer.submit_records("one", records, accepted=taken))
    if isinstance(outcome, Exception) and not isinstance(outcome, QuorumlogError):
        raise PromiseBroken(f"{outcome!r}") from outcome
    for delivery in taken:
        ledger.accepted(delivery, *values[: delivery.count])
        del values[: delivery.count]
    if dice.random() < 0.1:
        await ended("flush", producer.flush(timeout_ms=dice.randrange(100)))


@pytest.mark.slow
@pytest.mark.fake_nodes
async def test_readers_under_random_faults(cluster: FakeCluster) -> None:
    """A reader gives everything in order, whatever it raises on the way."""
    expected = [b"%d" % number for number in range(300)]
    async with AsyncClient(addresses(cluster)) as client, client.producer(max_batch_size=300) as producer:
        await producer.send_many("one", expected)
    for seed, dice in rounds(3):
        with reported(seed):
            async with AsyncClient(addresses(cluster), **HASTY) as client:
                await read_in_bad_weather(client, cluster, dice, expected)


@pytest.mark.slow
@pytest.mark.fake_nodes
async def test_readers_of_a_topic_that_is_replaced(cluster: FakeCluster) -> None:
    """Of each topic of the name a reader gets the first records, in order; of the last one all."""
    for seed, dice in rounds(3):
        with reported(seed):
            cluster.create("one")
            async with AsyncClient(addresses(cluster), **HASTY) as client:
                await read_replaced_topics(client, cluster, dice)


async def read_replaced_topics(client: AsyncClient, cluster: FakeCluster, dice: random.Random) -> None:
    given: list[bytes] = []
    sent: list[bytes] = []
    async with client.consumer("one") as consumer:
        for generation in range(6):
            if generation:
                cluster.create("one")
            sent = [b"%d-%d" % (generation, at) for at in range(dice.randrange(1, 40))]
            async with client.producer(max_batch_size=200) as producer:
                await producer.send_many("one", sent)
            for _ in range(dice.randrange(4)):
                given = await read_some(consumer, given, dice)
                if given not in (sent[: len(given)], []) and given[0].startswith(b"%d-" % generation):
                    raise PromiseBroken(f"not the first records of topic {generation}: {given[:3]}")
        async with asyncio.timeout(DEADLINE_S * UNIT_S):
            while given != sent:
                given = await read_some(consumer, given, dice)
                if given and given[0] == sent[0] and given != sent[: len(given)]:
                    raise PromiseBroken(f"{given[-3:]} at {len(given)}")


async def read_some(consumer: Any, given: list[bytes], dice: random.Random) -> list[bytes]:
    """Return all records of the topic that is read now."""
    kind = dice.randrange(4)
    if kind == 0:
        await ended("pause", consumer.pause())
        await ended("resume", consumer.resume())
    elif kind == 1:
        await ended("seek", consumer.seek("one", 0, await consumer.position("one", 0)))
    outcome = await ended("getmany", consumer.getmany(50, dice.randrange(1, 30)))
    if isinstance(outcome, TopicReplaced):
        return []
    if isinstance(outcome, Exception):
        raise PromiseBroken(f"{outcome!r}") from outcome
    return given + [record.value for record in outcome]


async def read_in_bad_weather(
    client: AsyncClient, cluster: FakeCluster, dice: random.Random, expected: list[bytes]
) -> None:
    for node in cluster.nodes.values():
        node.fetch_limit = 300
    given: list[bytes] = []
    async with Weather(cluster, dice):
        consumer: Any = client.consumer("one", reverse=False, max_buffered_bytes=dice.choice((1, 1 << 20)))
        while len(given) < len(expected):
            outcome = await ended("getmany", consumer.getmany(50, dice.randrange(1, 100)))
            if isinstance(outcome, Exception):
                if not isinstance(outcome, QuorumlogError):
                    raise PromiseBroken(f"{outcome!r}") from outcome
                continue
            given += [record.value for record in outcome]
            if given != expected[: len(given)]:
                raise PromiseBroken(f"not the records that were sent: {given[-3:]} at {len(given)}")
    await ended("closing", consumer.close())


@pytest.mark.sample(4, reason="it guards against hangs")
@pytest.mark.parametrize("asleep", [2, 3])
@pytest.mark.fake_nodes
async def test_every_call_ends_while_nodes_sleep(cluster: FakeCluster, asleep: int) -> None:
    """All that a program may call while a majority, or everyone, takes connections and says nothing."""
    async with AsyncClient(addresses(cluster), **HASTY) as client:
        producer = client.producer(delivery_timeout_ms=1000)
        await producer.send("one", b"before")
        consumer = client.consumer("one")
        await consumer.getone()
        for node in list(cluster.nodes.values())[:asleep]:
            node.stalled = node.asleep = True
        calls = {
            "send": producer.send("one", b"during"),
            "flush": producer.flush(),
            "list_topics": client.list_topics(),
            "status": client.status(),
            "members": client.members(),
            "describe_topic": client.describe_topic("one"),
            "end_offsets": client.end_offsets("one"),
            "getmany": consumer.getmany(100),
            "seek": consumer.seek("one", 0, "latest"),
            "create_topic": client.create_topic("another"),
            "delete_topic": client.delete_topic("another"),
            "offsets_for_time": client.offsets_for_time("one", 0),
            "set_setting": client.set_setting("log.sync", "always"),
            "sum_segments": client.sum_segments("n1"),
            "compare_replicas": client.compare_replicas(),
            "check_health": client.check_health(),
            "add_member": client.add_member("n9", "127.0.0.1:1", timeout_ms=1000),
            "remove_member": client.remove_member("n3", timeout_ms=1000),
            "set_member_address": client.set_member_address("n3", "127.0.0.1:1", timeout_ms=1000),
            "transfer_leadership": client.transfer_leadership(),
            "check_stop": client.check_stop("n2"),
            "consumer.end_offsets": consumer.end_offsets(),
            "another client": connected(addresses(cluster)),
        }
        await asyncio.gather(*(ended(name, call) for name, call in calls.items()))
        await ended("close", producer.close())
        await ended("close", consumer.close())


@pytest.mark.fake_nodes
async def test_a_reader_finds_the_node_that_is_awake(cluster: FakeCluster) -> None:
    async with AsyncClient(addresses(cluster), **HASTY) as client, client.producer() as producer:
        await producer.send("one", b"value")
        for node in list(cluster.nodes.values())[:2]:
            node.stalled = True
        async with client.consumer("one") as consumer:
            outcome = await ended("getone", consumer.getone(), 5)
            assert getattr(outcome, "value", outcome) == b"value"


async def connected(servers: list[str]) -> None:
    async with AsyncClient(servers, **HASTY):
        pass


@pytest.mark.slow
async def test_senders_while_real_nodes_sleep_and_die(start_cluster: StartCluster) -> None:
    """The same with processes: a leader that is stopped (SIGSTOP), woken up, and one that is killed."""
    cluster = start_cluster()
    async with AsyncClient(
        cluster.bootstrap_servers, request_timeout_ms=20_000, attempt_timeout_ms=500
    ) as client:
        await client.create_topic("one")
        outcomes: dict[bytes, Any] = {}
        async with client.producer(delivery_timeout_ms=10_000) as producer:
            for number in range(60):
                if number == 10:
                    asleep = cluster[await asyncio.to_thread(cluster.wait_for_leader)]
                    asleep.pause()
                elif number == 20:
                    asleep.resume()
                elif number == 30:
                    cluster[await asyncio.to_thread(cluster.wait_for_leader)].kill()
                value = b"%d" % number
                outcomes[value] = await ended("send", producer.send("one", value))
        log = [record.value async for record in client.consumer("one", end="latest")]
        assert len(log) == len(set(log))
        for value, outcome in outcomes.items():
            if isinstance(outcome, OutcomeUnknown) and outcome.outcome_unknown:
                continue
            assert (value in log) == (not isinstance(outcome, Exception)), outcome
            if not isinstance(outcome, Exception):
                assert log[outcome.offset] == value


@pytest.mark.long(reason="it guards against hangs")
async def test_readers_while_real_nodes_sleep(start_cluster: StartCluster) -> None:
    """A stream at its end is silent anyway: that its node sleeps (SIGSTOP) is found out all the same."""
    cluster = start_cluster()
    async with AsyncClient(cluster.bootstrap_servers) as client, client.producer() as producer:
        await client.create_topic("one")
        leader = await asyncio.to_thread(cluster.wait_for_leader)
        # Each client has its own connections. Three that go anywhere, and one at the node that will sleep.
        readers = [AsyncClient(cluster.bootstrap_servers) for _ in range(4)]
        sources = ("any", "any", "any", "leader")
        consumers = [
            each.consumer("one", from_node=source) for each, source in zip(readers, sources, strict=True)
        ]
        await producer.send("one", b"before")
        for consumer in consumers:
            assert (await consumer.getone()).value == b"before"
        cluster[leader].pause()
        try:
            await ended("send", producer.send("one", b"after"))
            found = await asyncio.gather(*(ended("getone", each.getone()) for each in consumers))
            assert [getattr(each, "value", each) for each in found] == [b"after"] * 4
        finally:
            cluster[leader].resume()
        for each in readers:
            await each.close()


def test_the_ledger_notices_lost_records() -> None:
    """A check that cannot fail proves nothing."""
    ledger = Ledger()
    for log, acknowledged, what in (
        ([b"1", b"1"], [(0, b"1")], "more than once"),
        ([b"2"], [(0, b"1")], "not where it was said"),
        ([b"1", b"2"], [(1, b"2"), (0, b"1")], "order"),
        ([b"1"], [], "reported as not delivered"),
    ):
        with pytest.raises(PromiseBroken, match=what):
            ledger._check(log, acknowledged, set())
