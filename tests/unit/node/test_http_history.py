"""Rates, sizes, charts and events. The tests take the samples themselves, at times of their choice."""

from __future__ import annotations

import pytest

from quorumlog.client import AsyncClient
from quorumlog.node.cleaner import cleaner, planner
from quorumlog.node.http import topic_views
from quorumlog.node.http.history.events import EVENTS_MAX, Events
from quorumlog.node.http.history.history import History
from quorumlog.node.http.history.samplers import TopicSampler
from quorumlog.node.http.history.series import POINTS, SERIES_MAX, SeriesSet
from quorumlog.raft.base.status import PeerState
from tests.support.local_node import TIMEOUT_S, LocalNode, batch_of
from tests.support.node.compaction import send
from tests.support.node.fixtures import StartNode
from tests.support.node.http import ask, work_on
from tests.support.waiting import until


@pytest.fixture
async def node(start_node: StartNode, monkeypatch: pytest.MonkeyPatch) -> LocalNode:
    monkeypatch.setattr(History, "start", lambda self: None)
    monkeypatch.setattr(topic_views, "_WAIT_S", TIMEOUT_S)
    monkeypatch.setattr(topic_views, "_REST", 0)
    monkeypatch.setattr(cleaner, "PAUSE_S", 0.02)
    monkeypatch.setattr(planner, "COMPACT_BYTES", 1)
    return await start_node(http__listen="127.0.0.1:0", log__segment_entries="7")


async def told(node: LocalNode, kind: str) -> list[str]:
    events = (await ask(node, f"/events?kind={kind}"))["events"]
    return [f"{each['topic']} {each['text']}".strip() for each in reversed(events)]


async def test_rates_and_lags_are_charted(node: LocalNode, monkeypatch: pytest.MonkeyPatch) -> None:
    sample = node.http._history.sample
    await node.create("orders")
    await node.produce(batch_of("orders", [b"from before the start"] * 100))
    await sample(0)
    await node.produce(batch_of("orders", [b"v"] * 10))
    async with AsyncClient(node.address) as client:
        await client.commit_offsets("a/b", {("orders", 0): 103})
    await sample(5)
    assert (await ask(node, "/topics/orders"))["rates"]["records_in"] == 2
    await node.fetch("orders", 100)
    await sample(15)
    monkeypatch.delattr(TopicSampler, "_read")  # an idle node visits no topic
    await sample(20)
    series = (await ask(node, "/history"))["series"]
    assert (series["records_in"], series["records_out"]) == ([0, 2, 0, 0], [0, 0, 1, 0])
    assert (await ask(node, "/topics/orders/history"))["series"]["records_in"] == [2, 0, 0]
    assert (await ask(node, "/group?name=a/b"))["history"]["series"] == {"lag": [7, 7, 7]}


async def test_an_idle_group_of_a_large_table_is_charted_once_viewed(
    node: LocalNode, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(f"{History.__module__}.LEVEL_3_GROUPS", 0)
    await node.create("orders")
    await node.produce(batch_of("orders", [b"v"] * 10))
    async with AsyncClient(node.address) as client:
        await client.commit_offsets("idle", {("orders", 0): 3})
    for now_s, lags in ((0, []), (5, [7])):
        await node.http._history.sample(now_s)
        assert (await ask(node, "/group?name=idle"))["history"]["series"] == {"lag": lags}


async def test_topics_are_measured_sorted_and_cut(node: LocalNode) -> None:
    sizes = {}
    for name, values in (("a", [b"x"] * 3), ("b", [b"x" * 900]), ("c", [b"x" * 90] * 2)):
        await node.create(name, 2)
        await node.produce(batch := batch_of(name, values))
        sizes[name] = len(batch.body)
    for query, names in (("sort=size", "bca"), ("sort=records", "acb"), ("skip=1&limit=1", "b")):
        topics = (await ask(node, f"/topics?{query}"))["topics"]
        assert [(each["name"], each["bytes"]) for each in topics] == [(name, sizes[name]) for name in names]
    await node.produce(batch_of("b", [b"x" * 900], partition=1))
    assert (await ask(node, "/topics/b"))["bytes"] == 2 * sizes["b"]


async def test_elections_alarms_and_members_are_events(node: LocalNode) -> None:
    await node.engine.add_member("n2", "127.0.0.1:2", TIMEOUT_S)
    node.engine.raise_("DISK_FULL", "")
    await node.http._history.sample(0)
    await node.engine.remove_member("n2", TIMEOUT_S)
    node.engine.lower("DISK_FULL", "")
    await node.http._history.sample(5)
    node.engine.lose_leader()
    assert await told(node, "election") == ["n1 became leader in term 2", "Lost the leader, n1"]
    assert await told(node, "alarm") == ["DISK_FULL raised on n1", "DISK_FULL cleared on n1"]
    assert await told(node, "member") == ["n1 started", "n2 joined as a voter", "n2 was removed"]


@pytest.mark.slow
async def test_topics_and_the_cleaner_make_events(node: LocalNode) -> None:
    sample = node.http._history.sample
    await sample(0)
    await node.create("orders")
    await node.produce(batch_of("orders", [b"v"] * 9))
    async with AsyncClient(node.address) as client:
        for start, now_s in ((2, 5), (3, 10), (4, 400)):
            await client.trim_topic("orders", start, partition=0)
            await sample(now_s)
        assert await told(node, "cleaner") == [f"orders Deleted old records ({n} in total)" for n in (2, 4)]
        await client.delete_topic("orders")
        await client.create_topic("users", 2, cleanup="compact")
        await send(client, 60, 5, seed=1)
    await until(lambda: bool(node.engine.log.archive.topics))
    await sample(405)
    assert any(text.startswith("users Compacted") for text in await told(node, "cleaner"))
    assert await told(node, "topic") == ["orders Created", "orders Deleted", "users Created"]


@pytest.mark.slow
def test_series_are_bounded_and_a_watched_one_gets_room() -> None:
    series, busy = SeriesSet(("lag",)), dict.fromkeys(range(1_000), (1,))
    series.add(busy)
    assert series.watch(999) == {"lag": []}
    for _ in range(POINTS + 1):
        series.add(busy)
    assert series.watch(999) == {"lag": [1] * POINTS}
    assert len(series._series) == SERIES_MAX
    for _ in range(POINTS):
        series.add({})
    assert not series._series


def test_a_flood_of_one_kind_keeps_the_other_events() -> None:
    events = Events()
    for kind in ["election"] + ["cleaner"] * 1_000:
        events.add(kind, "")
    assert [each.kind for each in events.newest_first()] == ["cleaner"] * EVENTS_MAX + ["election"]


@pytest.mark.slow
async def test_a_follower_shows_the_reads_and_queues_of_the_leader(
    node: LocalNode, start_node: StartNode
) -> None:
    follower = await start_node("n2", leads=False, http__listen="127.0.0.1:0")
    follower.follow(node)
    follower.engine.peers["n1"] = PeerState("n1", "h:1", True, node.address, "", 0)
    await node.create("mails")
    await node.produce(batch_of("mails", [b"v"] * 10))
    await follower.http._history.sample(0)
    await node.fetch("mails", 0)
    await follower.http._history.sample(5)
    assert (await ask(follower, "/topics/mails"))["rates"]["records_out"] == 2

    def fail(job: object) -> None:
        raise ValueError("no address")

    async with AsyncClient(node.address) as client:
        await work_on(client, "mails", fail)
    await follower.http._history.sample(10)
    queue = (await ask(follower, "/group?name=mailer"))["queue"]
    assert queue["ready"] + queue["delayed"] + queue["in_flight"] == 10


async def test_jobs_are_counted_before_the_first_worker(node: LocalNode) -> None:
    await node.create("mails")
    async with AsyncClient(node.address) as client:
        queue = client.queue("mails", group="mailer")
        await queue.send(b"later", delay="1h")
        await queue.send(b"now")
    jobs = (await ask(node, "/group?name=mailer"))["queue"]
    assert (jobs["ready"], jobs["delayed"]) == (1, 1)


async def test_the_partitions_of_delayed_jobs_are_not_counted(node: LocalNode) -> None:
    await node.create("mails")
    async with AsyncClient(node.address) as client:
        async with client.queue("mails", group="mailer") as queue:
            await queue.send(b"later", delay="1h")
            await queue.send(b"now")
            await (await queue.next_job()).ack()
        (listed,) = await client.list_groups()
    shown = await ask(node, "/group?name=mailer")
    assert (listed.partitions, listed.lag) == (shown["partitions"], shown["lag"]) == (1, 0)
    assert shown["queue"]["delayed"] == 1
    assert "_later" not in str(shown)
