"""A failover or a slow moment makes no client add calls that it does not need."""

from __future__ import annotations

import asyncio

import grpc
import pytest

from quorumlog.client import AsyncClient, ConnectionFailed
from quorumlog.client.connection.address_book import AddressBook
from quorumlog.client.connection.connection import Connection
from quorumlog.client.connection.discovery import Discovery
from quorumlog.client.connection.endpoints import Target
from quorumlog.client.connection.silence import Stake
from quorumlog.client.network.pool import Dial
from quorumlog.proto import service_pb2 as pb
from quorumlog.proto.tasks import Background
from tests.support.client.clusters import addresses
from tests.support.fake_node import Refused
from tests.support.waiting import until


@pytest.mark.parametrize(
    ("write", "refusal", "asks"),
    [
        ("append", "NOT_LEADER", False),
        ("admin", "NOT_LEADER", False),
        ("admin", "BUSY", False),
        ("admin", "", True),
    ],
)
@pytest.mark.fake_nodes
async def test_only_a_failure_that_explains_nothing_starts_a_discovery(
    cluster, monkeypatch, write, refusal, asks
):
    searches = []

    async def no_witness(*_):
        return ""

    async def search(**_):
        searches.append(None)

    monkeypatch.setattr(Connection, "ask_witness", no_witness)  # which a slow test machine would ask
    async with AsyncClient(addresses(cluster)) as client:
        await client.append("one", b"x")
        connection = client._connection
        await connection._discovery
        connection._discovered_s -= 10  # failures start a discovery at most once a second
        monkeypatch.setattr(connection, "_discover", search)
        if refusal == "NOT_LEADER":
            cluster.leader = "n3"
        else:
            cluster.nodes["n1"].change_faults.append(Refused(refusal, grpc.StatusCode.UNAVAILABLE))
        await (client.append("one", b"y") if write == "append" else client.add_member("n4", "n4:9651"))
        await connection._discovery
    assert len(searches) == asks


def after_the_death_of(dead, asked, leader_id="n2"):
    """Return the discovery of a client that saw these nodes fail long ago. Only n1 is still dead."""
    book = AddressBook(["n1:1", "n2:1", "n3:1"])
    members = [pb.NodeAddresses(node_id=f"n{n}", client=f"n{n}:1") for n in (1, 2, 3)]
    book.learn_status(pb.StatusResponse(leader_id="n1", addresses=members))
    for each in book:
        book.succeeded(each.address)
    for each in dead:
        book.failed(f"{each}:1", -100.0)

    async def send(request, target, timeout_s):
        asked.append(node_id := book.member_at(target.address))
        if node_id == "n1":
            raise ConnectionFailed("refused")
        return pb.StatusResponse(leader_id=leader_id, nodes=[{"node_id": node_id}])

    return Discovery(book, send, 1)


async def test_a_search_does_not_begin_at_the_dead_leader():
    asked = []
    assert (await after_the_death_of(["n1"], asked).find(60)).address == "n2:1"
    assert asked == ["n2"]


@pytest.mark.parametrize(("failed", "witnesses"), [(["n1"], ["n3"]), (["n1", "n3"], ["n1", "n3"])])
async def test_a_failed_node_is_asked_as_a_witness_only_if_no_other_is_left(failed, witnesses):
    asked = []
    await after_the_death_of(failed, asked, leader_id="").ask_witness(Target("n2:1"), "n2", True)
    assert asked == witnesses


@pytest.mark.parametrize("progress", ["data", "connected"])
async def test_a_dial_needs_a_witness_only_while_its_node_is_silent(progress):
    class Owner:
        target, tasks = Target("n2:1"), Background()

        async def ask_witness(self, node_id, *, waits):
            inquiries.append(asyncio.current_task())
            await asyncio.Event().wait()

    inquiries, owner = [], Owner()
    dial = Dial(owner, "n2")
    waiting = owner.tasks.start(dial.wait(Stake.DIRECT_WRITE))
    await asyncio.sleep(0)
    for _ in range(7):
        dial._look(0.125)
    assert dial._inquiry is None, "a dial is not urgent"
    await until(lambda: inquiries)
    if progress == "data":
        dial.heard += 1
    else:
        dial.end(None)
        await waiting
    dial._look(0.0)
    assert [each.cancelling() for each in inquiries] == [1]
    dial.end(None)
    await owner.tasks.stop()
