"""An unused group expires only if that repeats and skips no record, or if a user has said so."""

import asyncio

import pytest

from quorumlog.client import AsyncClient
from quorumlog.local.addresses import free_addresses
from quorumlog.node.machine.group import groups
from quorumlog.node.service.group import expiry, manager
from tests.support.kafka.groups import commit
from tests.support.kafka.wire import Wire
from tests.support.waiting import until


@pytest.fixture
async def node(start_node, monkeypatch):
    monkeypatch.setattr(manager, "_EXPIRY_S", 0.01)
    return await start_node(kafka__listen=free_addresses(1)[0].client)


@pytest.fixture
async def client(node):
    async with AsyncClient(node.address) as client:
        await client.create_topic("t")
        await client.create_topic("empty")
        await client.producer().send_many("t", [b"record"] * 4)
        yield client


@pytest.fixture
def after_a_month(node, client, monkeypatch):
    """Return a function that lets all groups be long unused, and returns the names of those that remain."""

    async def remaining():
        monkeypatch.setattr(expiry, "UNUSED_MS", 1)
        monkeypatch.setattr(expiry, "EMPTY_MS", 1)
        for _ in range(2):  # the second one is deleted by a check that began after all others were old
            await client.commit_offsets("witness", {("empty", 0): 0})
            await until(lambda: node.raft_group.machine.groups.named("witness") is None)
        return [each.name for each in await client.list_groups()]

    return remaining


async def commit_as_kafka(node, group):
    def call():
        with Wire(node.config.kafka.advertised[0]) as wire:
            assert commit(wire, "t", 2, group_id=group) == 0

    await asyncio.to_thread(call)


async def test_a_group_stays_while_a_new_one_would_redeliver_records(node, client, after_a_month):
    await client.commit_offsets("native", {("t", 0): 2})
    await commit_as_kafka(node, "kafka")
    assert await after_a_month() == ["kafka", "native"]
    await client.trim_topic("t", 2)
    assert await after_a_month() == []


async def test_a_queue_stays_while_its_topic_has_jobs(client, after_a_month):
    async with client.queue("t", group="queue") as queue:
        first, second = await anext(aiter(queue)), await anext(aiter(queue))
        await second.ack()  # the committed offset stays at the first job
        assert first.record.offset == 0
    assert await after_a_month() == ["queue"]
    await client.trim_topic("t", "latest")
    assert await after_a_month() == []


async def test_a_queue_stays_while_it_has_a_job_that_a_trim_has_spared(client, after_a_month):
    await client.create_topic("jobs")
    async with client.queue("jobs", group="queue") as queue:
        await queue.send(b"fails")
        await (await queue.next_job()).nack(delay="0s")
    await client.trim_topic("jobs", "latest", waiting_jobs="keep")
    assert await after_a_month() == ["queue"]


async def test_a_group_stays_while_a_new_one_would_skip_records_or_hide_a_gap(client, after_a_month):
    await client.commit_offsets("gap", {("t", 0): 1})
    await client.commit_offsets("latest", {("t", 0): 4})
    await client.configure_group("latest", start="latest")
    await client.trim_topic("t", "latest")
    assert await after_a_month() == ["gap", "latest"]
    await client.delete_topic("t")
    assert "gap" not in await after_a_month()


async def test_an_expiry_that_a_user_has_set_applies_to_every_group(client, after_a_month):
    for name in ("own", "default"):
        await client.commit_offsets(name, {("t", 0): 2})
    await client.configure_group("own", expires_after_ms=1)
    assert await after_a_month() == ["default"]
    await client.set_setting("groups.expires_after", "1s")
    assert await after_a_month() == []


@pytest.mark.parametrize("limit", ["MAX_GROUPS", "MAX_PARTITIONS"])
async def test_only_unused_kafka_groups_are_evicted_at_a_limit(node, client, monkeypatch, limit):
    def names():
        return sorted(each.name for each in node.raft_group.machine.groups)

    await client.commit_offsets("native", {("t", 0): 2})
    for name in ("pinned", "older", "newer"):
        await commit_as_kafka(node, name)
        await asyncio.sleep(0.002)  # their times differ
    await client.configure_group("pinned", expires_after_ms=0)
    monkeypatch.setattr(groups, limit, 4)
    machine, now_ms = node.raft_group.machine, node.raft_group.consensus.retention_time_ms
    assert not list(expiry.evicted(machine, now_ms + 29 * 86_400_000))
    monkeypatch.setattr(expiry, "UNUSED_MS", 1)
    await until(lambda: "older" not in names())
    assert names() == ["native", "newer", "pinned"]
    monkeypatch.setattr(groups, limit, 2)
    await until(lambda: "newer" not in names())
    assert not list(expiry.evicted(machine, now_ms + 99 * 86_400_000))
    assert names() == ["native", "pinned"]
