"""A client's connections: handshakes, the cluster's id, names with several nodes, and busy nodes."""

import asyncio
import gc
import socket

import grpc.aio
import pytest

from quorumlog.client import AsyncClient
from quorumlog.client.base import errors, forking
from quorumlog.client.connection.endpoints import Target
from quorumlog.client.network.network_link import NetworkLink
from quorumlog.proto import service_pb2
from quorumlog.proto.methods import Method
from tests.support.local_node import TIMEOUT_S
from tests.support.waiting import until

WIRE = {"wire__listen": "127.0.0.1:0"}
both_wires = pytest.mark.parametrize("fast_wire", [True, False])


@pytest.fixture
def without_grpcio(monkeypatch):
    monkeypatch.setattr(forking, "is_grpc_inherited", lambda: True)


def change_status(node, change):
    """Pass the node's status responses through a coroutine function."""
    handlers = node.wire.runner.handlers
    status = handlers[Method.STATUS]

    async def changed(raw, call):
        response = service_pb2.StatusResponse.FromString(await status(raw, call))
        await change(response)
        return response.SerializeToString()

    handlers[Method.STATUS] = changed


@both_wires
async def test_no_write_precedes_the_id_of_the_cluster(start_node, fast_wire):
    node = await start_node(**WIRE)
    machine, topics_without_id = node.raft_group.machine, []

    async def hide_id(status):
        if len(topics_without_id) < 5:
            topics_without_id.append(
                len((await node.topics.ListTopics(service_pb2.ListTopicsRequest())).topics)
            )
            status.cluster_id = b""

    change_status(node, hide_id)
    async with AsyncClient(node.address, fast_wire=fast_wire) as client:
        await client.create_topic("t")
        assert topics_without_id == [0] * 5
        assert client._connection.book.cluster_id == machine.birth_id


@both_wires
async def test_the_first_call_pins_the_cluster_without_connect(start_node, fast_wire):
    first = await start_node("n1", **WIRE)
    client = AsyncClient(first.address, fast_wire=fast_wire)
    await client.create_topic("t")
    await first.stop()
    second = await start_node("n2", client__listen=first.address, **WIRE)
    with pytest.raises(errors.WrongCluster):
        await client.create_topic("u")
    await client.close()
    assert not (await second.topics.ListTopics(service_pb2.ListTopicsRequest())).topics


@pytest.mark.slow
@pytest.mark.parametrize("has_grpcio", [True, False])
async def test_a_frozen_node_does_not_hide_the_others_of_its_name(
    start_node, resolver, has_grpcio, monkeypatch
):
    node = await start_node(**WIRE)
    port = int(node.address.rpartition(":")[2])

    resolver.names["nodes.test"] = ["127.0.0.2", "127.0.0.1"]
    monkeypatch.setattr(forking, "is_grpc_inherited", lambda: not has_grpcio)
    name = f"nodes.test:{port}"
    link = NetworkLink("test")
    with socket.create_server(("127.0.0.2", port)):
        try:
            response = await link.call(Target(name), service_pb2.StatusRequest(local=True), TIMEOUT_S)
        finally:
            await link.close()
    assert response.message.leader_id == "n1"


async def test_a_handshake_without_grpcio_takes_a_large_status(start_node, without_grpcio):
    async def pad(status):
        status.nodes[0].alarms.append("x" * 200_000)

    change_status(node := await start_node(**WIRE), pad)
    async with AsyncClient(node.address) as client:
        assert await client.check_health("leader")
        with pytest.raises(errors.UnknownOption):
            await client.check_health("no such service")


@pytest.mark.slow
@both_wires
async def test_a_node_that_is_too_busy_for_its_status_causes_no_stale_reads(start_node, fast_wire):
    node = await start_node(**WIRE)
    async with AsyncClient(node.address, fast_wire=fast_wire) as client:
        is_idle = asyncio.Event()
        change_status(node, lambda _: is_idle.wait())
        assert not await client._connection.nodes.why_stale(2.0)
        is_idle.set()
        await node.stop()
        assert await client._connection.nodes.why_stale(2.0)


@both_wires
async def test_a_replaced_connection_closes_after_its_last_stream(start_node, fast_wire):
    node = await start_node(**WIRE)
    link, target = NetworkLink("test", fast_wire=fast_wire), Target(node.address)
    try:
        stream = link.open_produce(target)
        assert await stream.accepted()
        old = stream._ready()._transport
        link._pool(target).retire()
        await link.call(target, service_pb2.ListTopicsRequest(), TIMEOUT_S)
        assert stream.is_superseded()
        assert not old.is_closed
        stream.cancel()
        await asyncio.wait_for(until(old.disconnected.done, pause_s=0), TIMEOUT_S)
    finally:
        await link.close()


@pytest.mark.long
async def test_errors_keep_no_grpc_call_and_so_no_connection(start_node):
    def calls():
        return sum(grpc.aio.Call in type(each).__mro__ for each in gc.get_objects())

    node = await start_node()
    link, target = NetworkLink("test"), Target(node.address)
    gc.collect()
    before = calls()
    stream = link.open_produce(target)
    assert await stream.accepted()
    await node.stop()
    failures = await asyncio.gather(
        stream.read(), link.call(target, service_pb2.ListTopicsRequest(), TIMEOUT_S), return_exceptions=True
    )
    stream.cancel()
    await link.close()
    assert all(isinstance(each, errors.Unavailable) for each in failures)
    assert calls() <= before
