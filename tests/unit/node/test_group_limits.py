"""What clients of both protocols see of the limits and the expiry of groups."""

import asyncio

import pytest
from kio.schema.errors import ErrorCode

from quorumlog.client import AsyncClient, InvalidRequest
from quorumlog.local.addresses import free_addresses
from quorumlog.node.machine.group import groups, memberships
from quorumlog.node.raft_group.proposals import PROPOSAL_S, propose_one
from quorumlog.node.service.group import manager
from quorumlog.node.service.group.classic import manager as classic_manager
from quorumlog.node.service.group.classic import rebalance
from quorumlog.proto import entry_pb2 as pb
from tests.support.kafka.consumer_protocol import Member
from tests.support.kafka.groups import commit, fetch_offsets, join
from tests.support.kafka.wire import Wire
from tests.support.waiting import eventually, until


@pytest.fixture
async def node(start_node, monkeypatch):
    monkeypatch.setattr(manager, "_EXPIRY_S", 0.02)
    return await start_node(kafka__listen=free_addresses(1)[0].client)


@pytest.fixture
async def client(node):
    async with AsyncClient(node.address) as made:
        await made.create_topic("t")
        await made.commit_offsets("idle", {("t", 0): 0})
        yield made


@pytest.fixture
def wire(node, client):
    with Wire(node.config.kafka.advertised[0]) as made:
        yield made


@pytest.mark.slow
async def test_the_cluster_setting_expires_groups(node, client):
    key = "groups.expires_after"
    with pytest.raises(InvalidRequest, match=key):
        await client.set_setting(key, "soon")
    for value, shown in (("7d", "7d"), ("none", "none"), ("default", "30d")):
        await client.set_setting(key, value)
        assert [each.value for each in await client.settings() if each.key == key] == [shown]
    assert len(await client.list_groups()) == 1
    await client.set_setting(key, "1s")
    await until(lambda: not len(node.raft_group.machine.groups), pause_s=0)


@pytest.mark.parametrize(
    ("module", "limit", "logged"),
    [
        (groups, "MAX_GROUPS", "the limit of 0 groups"),
        (classic_manager, "MAX_MEMBERS", "0 members in all groups"),
        (classic_manager, "GROUP_BYTES_MAX", "0 bytes of subscriptions in one group"),
        (rebalance, "MAX_MEMBERS_PER_GROUP", "0 members in one group"),
    ],
)
async def test_a_refused_kafka_join_logs_the_limit_once(wire, monkeypatch, caplog, module, limit, logged):
    monkeypatch.setattr(module, limit, 0)
    for _ in range(2):
        join(wire)
        assert (await asyncio.to_thread(wire.receive)).error_code == ErrorCode.group_max_size_reached
    assert caplog.text.count(logged) == 1


async def test_a_kafka_commit_is_refused_at_the_group_limit(wire, monkeypatch):
    monkeypatch.setattr(groups, "MAX_GROUPS", 1)
    assert await asyncio.to_thread(commit, wire, "t", 0) == ErrorCode.group_max_size_reached


@pytest.mark.parametrize("small_table", [0, 10])
async def test_an_idle_group_shows_a_trim_in_a_table_of_any_size(
    node, client, wire, monkeypatch, small_table
):
    monkeypatch.setattr(groups, "LEVEL_3_GROUPS", small_table)
    group_id = node.raft_group.machine.groups.named("idle").group_id
    stopping = pb.ConfigureGroup(group_id=group_id, settings=pb.GroupSettings(on_gap=pb.GAP_STOP))
    await propose_one(node.raft_group, pb.Operation(configure_group=stopping), PROPOSAL_S)
    async with client.producer() as producer:
        await producer.send("t", b"x")
    await client.trim_topic("t", 1)
    (partition,) = (await client.describe_group("idle")).partitions
    assert (partition.offset, partition.stopped_at) == (1, 0)
    assert await asyncio.to_thread(fetch_offsets, wire, 8, None, "idle") == (0, [("t", 0, 1, 0)])


@pytest.mark.parametrize(
    ("module", "limit"),
    [
        (groups, "MAX_GROUPS"),
        (groups, "MAX_PARTITIONS"),
        (memberships, "MAX_MEMBERS"),
        (memberships, "MAX_MEMBERS_PER_GROUP"),
    ],
)
async def test_a_join_with_the_consumer_protocol_obeys_the_limits(wire, monkeypatch, module, limit):
    monkeypatch.setattr(module, limit, 0)
    assert await asyncio.to_thread(Member(wire).join) == ErrorCode.group_max_size_reached


async def test_a_member_is_told_if_a_topic_that_is_created_later_does_not_fit(client, wire, monkeypatch):
    monkeypatch.setattr(groups, "MAX_PARTITIONS", 2)
    member = Member(wire, subscribed_topic_names=["later"])
    assert await asyncio.to_thread(member.join) == ErrorCode.none
    await client.create_topic("later", 2)
    assert await asyncio.to_thread(eventually, member.beat) == ErrorCode.group_max_size_reached
