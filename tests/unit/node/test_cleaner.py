"""Topics with limits of their own: what goes, and when."""

from __future__ import annotations

import asyncio
from collections.abc import Sequence

import pytest

from quorumlog.client import AsyncClient, InvalidRequest, Topic, UnknownOption, UnknownPartition
from quorumlog.node.cleaner import cleaner, planner, survey
from quorumlog.node.cleaner.survey import LimitSurvey
from quorumlog.node.config.retention_limits import RetentionLimits
from quorumlog.node.machine.topics import TopicSettings
from quorumlog.raft.base.pace import LoopPace
from tests.support.local_node import LocalNode, batch_of
from tests.support.node.fixtures import StartNode
from tests.support.waiting import until

AGE_MS = 1_000


async def filled(start_node: StartNode, monkeypatch: pytest.MonkeyPatch, count: int = 20) -> LocalNode:
    """A node with some segments; its clock goes on by a second with each batch, of one record."""
    now_ms = [1_000_000]
    monkeypatch.setattr("tests.support.local_consensus.time.time_ns", lambda: now_ms[0] * 1_000_000)
    node = await start_node(log__segment_entries="4")
    node.node._parts.services.leader_tasks.stop()
    await node.create("orders", 2)
    for number in range(count):
        now_ms[0] += AGE_MS
        await node.produce(batch_of("orders", [b"%02d" % number * 50]))
    return node


async def kept(node: LocalNode, now_ms: int = 0, **limits: int) -> int:
    """Return how many records the limits keep."""
    topic = node.engine.machine.topics.named("orders")  # type: ignore[attr-defined]
    topic.settings = TopicSettings(**limits)
    surveyor = survey.Survey(node.node._parts.raft_group, 64 << 20)
    facts = await surveyor.collect(RetentionLimits())
    facts.now_ms = now_ms
    await LimitSurvey(node.raft_group, LoopPace()).add_to(facts)
    start = planner.plan(facts).trims.get(topic.topic_id, [0])[0]
    end: int = topic.partitions[0].next_offset
    return end - start


async def test_the_newest_records_stay(start_node: StartNode, monkeypatch: pytest.MonkeyPatch) -> None:
    node = await filled(start_node, monkeypatch)
    assert await kept(node) == 20
    assert [await kept(node, retention_records=count) for count in (1, 7, 20, 99)] == [1, 7, 20, 20]


async def test_young_records_stay(start_node: StartNode, monkeypatch: pytest.MonkeyPatch) -> None:
    node = await filled(start_node, monkeypatch)
    (last,) = (await node.fetch("orders", 19)).batches
    now_ms = last.append_time_ms
    ages = (1, AGE_MS, AGE_MS + 1, 7 * AGE_MS, 10**9)
    assert [await kept(node, now_ms, retention_ms=age) for age in ages] == [1, 1, 2, 7, 20]
    assert await kept(node, now_ms + AGE_MS, retention_ms=AGE_MS) == 0


async def test_at_least_so_many_bytes_stay(start_node: StartNode, monkeypatch: pytest.MonkeyPatch) -> None:
    """Whole segments go."""
    node = await filled(start_node, monkeypatch)
    size = (await node.fetch("orders", 19)).batches[0].header.body_size
    for records in (1, 4, 9, 15):
        found = await kept(node, retention_bytes=records * size)
        assert records <= found <= records + 4
    assert await kept(node, retention_bytes=10**9) == 20


async def test_the_strictest_limit_counts(start_node: StartNode, monkeypatch: pytest.MonkeyPatch) -> None:
    node = await filled(start_node, monkeypatch)
    assert await kept(node, retention_records=3, retention_bytes=10**9) == 3
    assert await kept(node, retention_records=18, retention_bytes=1) <= 4


async def settled(client: AsyncClient, starts: Sequence[int]) -> Topic:
    async with asyncio.timeout(20):
        while True:
            topic = await client.describe_topic("orders")
            if [each.start_offset for each in topic.partitions] == list(starts):
                return topic
            await asyncio.sleep(0.01)


async def test_a_leader_moves_the_starts(start_node: StartNode, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(cleaner, "PAUSE_S", 0.01)
    node = await start_node()
    async with AsyncClient(node.address) as client, client.producer() as producer:
        created = await client.create_topic("orders", 2, retention="1d", retention_bytes=10**9)
        assert (created.retention_ms, created.retention_bytes) == (86_400_000, 10**9)
        await producer.send_many("orders", [b"x"] * 30, partition=1)
        assert (await client.describe_topic("orders")).records == 30
        altered = await client.alter_topic("orders", retention_records=10)
        assert (altered.retention_ms, altered.retention_records) == (86_400_000, 10)
        await settled(client, [0, 20])
        await client.alter_topic("orders", config={"retention.ms": -1, "retention.bytes": -1})
        again = await client.alter_topic("orders", retention_records=0, config={"cleanup.policy": "delete"})
        assert (again.retention_ms, again.retention_bytes, again.retention_records) == (0, 0, 0)


async def test_a_start_waits_until_it_is_worth_an_entry(
    start_node: StartNode, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(cleaner, "PAUSE_S", 0.01)
    node = await start_node()
    stats = node.node._parts.services.cleaner.stats
    async with AsyncClient(node.address) as client, client.producer() as producer:
        await client.create_topic("orders", retention_records=1_000)
        await producer.send_many("orders", [b"x"] * 1_005)
        passes = stats.passes
        await until(lambda: stats.passes > passes + 20)  # not every pass looks at the limits
        assert (await client.describe_topic("orders")).records == 1_005
        await producer.send_many("orders", [b"x"] * 6)
        await settled(client, [11])


async def test_a_topic_is_trimmed(start_node: StartNode) -> None:
    node = await start_node()
    async with AsyncClient(node.address) as client, client.producer() as producer:
        await client.create_topic("orders", 2)
        for partition, count in enumerate((5, 20)):
            await producer.send_many("orders", [b"x"] * count, partition=partition)

        async def starts() -> list[int]:
            return [each.start_offset for each in (await client.describe_topic("orders")).partitions]

        await client.trim_topic("orders", 3, partition=1)
        assert await starts() == [0, 3]
        await client.trim_topic("orders", "+5")  # one partition is shorter
        assert await starts() == [5, 8]
        await client.trim_topic("orders", -4)
        assert await starts() == [5, 16]
        with pytest.raises(InvalidRequest, match="21 is past the end offset 20"):
            await client.trim_topic("orders", 21, partition=1)
        with pytest.raises(UnknownPartition):
            await client.trim_topic("orders", 0, partition=2)


async def test_a_topic_gets_partitions_and_a_producer_finds_them(start_node: StartNode) -> None:
    node = await start_node()
    async with AsyncClient(node.address) as client, client.producer() as producer:
        await client.create_topic("orders")
        await producer.send("orders", b"x")
        assert len((await client.add_partitions("orders", 3)).partitions) == 3
        assert (await producer.send("orders", b"y", partition=2)).partition == 2
        with pytest.raises(InvalidRequest, match="partitions: expected 3 to 1000, got 2"):
            await client.add_partitions("orders", 2)


@pytest.mark.parametrize(
    ("limits", "message"),
    [
        ({"retention": "1d", "retention_ms": 5}, "retention: cannot be combined with"),
        ({"retention_records": "many"}, "retention_records: expected a whole number"),
        ({"config": {"retention_days": 5}}, "use retention with a unit"),
        ({"config": {"cleanup.policy": "shred"}}, "cleanup"),
    ],
)
async def test_bad_limits_are_named(start_node: StartNode, limits: dict[str, object], message: str) -> None:
    node = await start_node()
    async with AsyncClient(node.address) as client:
        with pytest.raises(UnknownOption, match=message):
            await client.create_topic("orders", **limits)  # type: ignore[arg-type]


async def test_topics_of_delayed_jobs_are_not_for_callers(start_node: StartNode) -> None:
    node = await start_node()
    async with AsyncClient(node.address) as client:
        with pytest.raises(InvalidRequest, match="reserved for the delayed jobs"):
            await client.alter_topic("_later.5", retention="1d")


async def test_a_long_log_is_looked_at_in_parts(
    start_node: StartNode, monkeypatch: pytest.MonkeyPatch
) -> None:
    """Each segment takes its time on the event loop, and a log may have 16,000."""
    monkeypatch.setattr(survey, "OLDEST_SEGMENTS", 2)
    monkeypatch.setattr(survey, "USAGE_SEGMENTS", 3)
    node = await filled(start_node, monkeypatch, 40)
    log, opened = node.engine.log, []
    await until(lambda: all(map(log.has_offset_index, log.bases[:-1])))
    open_offset_index = log.open_offset_index
    monkeypatch.setattr(log, "open_offset_index", lambda base: opened.append(base) or open_offset_index(base))
    surveyor = survey.Survey(node.node._parts.raft_group, 64 << 20)
    for looks in range(1, 5):
        facts = await surveyor.collect(RetentionLimits(replay_bytes=0))
        assert [each.base for each in facts.oldest_segments] == [*log.bases[:2]]
        assert [each.next_base for each in facts.usage] == [*log.bases[1 : 1 + 3 * looks]]
    assert opened == [*log.bases[:-1]]


async def test_trimmed_records_are_dead_bytes(start_node: StartNode, monkeypatch: pytest.MonkeyPatch) -> None:
    node = await filled(start_node, monkeypatch)
    await until(lambda: all(map(node.engine.log.has_offset_index, node.engine.log.bases[:-1])))
    async with AsyncClient(node.address) as client:
        whole, _ = await client.measure_topic("orders")
        assert whole.dead_bytes == 0
        await client.trim_topic("orders", 10, partition=0)
        half, other = await client.measure_topic("orders")
        assert 0 < half.dead_bytes == whole.bytes - half.bytes <= whole.bytes // 2
        assert other.dead_bytes == 0
        await client.trim_topic("orders", "latest")
        empty, _ = await client.measure_topic("orders")
        assert (empty.bytes, empty.dead_bytes) == (0, whole.bytes)
