"""Clients and nodes refuse each other in the handshake if one of them is too old."""

import re

import pytest

from quorumlog.client import AsyncClient, Unsupported
from quorumlog.client.grpc import channels
from quorumlog.client.network import dialler
from quorumlog.node.peers import status
from quorumlog.node.wire import connection as node_wire
from quorumlog.proto.release import OLDEST_RELEASE, RELEASE
from tests.support.client.clusters import addresses
from tests.support.command.running import run
from tests.support.node.fixtures import start_node
from tests.support.raw_wire import RawWire

__all__ = ["start_node"]

RULE = f"runs quorumlog 0.7.0, but {RELEASE} works only with {OLDEST_RELEASE} or later: upgrade the"


@pytest.fixture(autouse=True)
def hellos_name_no_release(monkeypatch):
    """As on the fast wire of 0.8.0 and older nodes."""
    monkeypatch.setattr(node_wire, "RELEASE", "")


@pytest.mark.fake_nodes
async def test_nodes_that_are_too_old_get_nothing_but_the_handshake(both):
    connect, cluster = both
    for node in cluster.nodes.values():
        node.release = "0.7.0"
    with pytest.raises(Unsupported, match=re.escape(f"the node {RULE} node")):
        async with connect(addresses(cluster)) as client:
            await client.list_topics()
    assert {name for node in cluster.nodes.values() for name in node.arrived} == {"Status"}


@pytest.mark.slow
@pytest.mark.fake_nodes
async def test_the_cli_names_both_releases(near):
    for node in near.nodes.values():
        node.release = "0.7.0"
    done = await run(near, "topic", "list")
    assert done.code != 0
    assert RULE in " ".join(done.err.split())


@pytest.mark.fake_nodes
async def test_a_leader_that_is_too_old_gets_no_write_through_its_followers(cluster):
    leader = cluster.nodes["n1"]
    leader.release = "0.7.0"
    async with AsyncClient(cluster.nodes["n2"].address) as client:
        for _ in range(3):
            with pytest.raises(Unsupported, match=re.escape(RULE)):
                await client.create_topic("new")
            assert [each.name for each in await client.list_topics()] == ["one", "t"]
        async with client.producer() as producer:
            with pytest.raises(Unsupported, match=re.escape(RULE)):
                await producer.send("one", b"value")
    assert set(leader.arrived) == {"Status"}
    assert cluster.partition("one", 0).next_offset == 0


@pytest.mark.fake_nodes
async def test_a_node_that_is_replaced_behind_its_address_is_checked_again(cluster):
    async with AsyncClient(addresses(cluster)) as client:
        await client.create_topic("first")
        for node in cluster.nodes.values():
            await node.stop()
            node.release = "0.7.0"
            node.arrived.clear()
            await node.start()
        with pytest.raises(Unsupported, match=re.escape(RULE)):
            await client.create_topic("second")
    assert {name for node in cluster.nodes.values() for name in node.arrived} == {"Status"}


@pytest.mark.parametrize("release", [OLDEST_RELEASE, "1.0.0"])
async def test_a_node_of_the_release_before_or_a_later_one_is_used(start_node, monkeypatch, release):
    monkeypatch.setattr(status, "RELEASE", release)
    node = await start_node(wire__listen="127.0.0.1:0")
    async with AsyncClient(node.address) as client:
        assert (await client.create_topic("orders")).name == "orders"
        assert client._connection._link._dialler.has_used_wire


async def test_a_node_refuses_a_client_that_is_too_old_on_both_wires(start_node, monkeypatch):
    node = await start_node(wire__listen="127.0.0.1:0")
    for module in (channels, dialler):
        monkeypatch.setattr(module, "RELEASE", "0.7.0")
    with pytest.raises(Unsupported, match=re.escape(f"the client {RULE} client")):
        async with AsyncClient(node.address):
            pass
    wire = await RawWire.connect(node.wire.address, greets=False)
    wire.hello(release="0.7.0")
    assert RULE in (await wire.failure()).message
    assert await wire.has_ended()
    await wire.close()
