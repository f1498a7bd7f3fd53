"""A node's life: start, health, reflection, limits, a graceful stop; and the process around it."""

from __future__ import annotations

import asyncio
import sys
from pathlib import Path

import grpc
import pytest
from google.protobuf import runtime_version
from grpc_health.v1 import health_pb2
from grpc_reflection.v1alpha import reflection_pb2, reflection_pb2_grpc

from quorumlog.node.config.data_directory import DirectoryRefused
from quorumlog.proto import service_pb2
from quorumlog.storage.errors import Locked
from tests.support.local_node import TIMEOUT_S, LocalNode, batch_of, config_for, error_info
from tests.support.node.fetch_stream import PartitionStream
from tests.support.node.fixtures import StartNode
from tests.support.waiting import until


async def test_health_tells_reads_from_leading(start_node: StartNode) -> None:
    node = await start_node(leads=False)
    assert await node.health_of("") == "SERVING"
    assert await node.health_of("quorumlog.v1.Log") == "SERVING"
    assert await node.health_of("leader") == "NOT_SERVING"
    watch = node.health.Watch(health_pb2.HealthCheckRequest(service="leader"), timeout=TIMEOUT_S)
    assert (await watch.read()).status == health_pb2.HealthCheckResponse.NOT_SERVING
    node.engine.lead()
    assert (await watch.read()).status == health_pb2.HealthCheckResponse.SERVING
    node.engine.follow("n2", "127.0.0.1:1")
    assert (await watch.read()).status == health_pb2.HealthCheckResponse.NOT_SERVING
    watch.cancel()


async def test_services_can_be_discovered(node: LocalNode) -> None:
    stub = reflection_pb2_grpc.ServerReflectionStub(node.channel)
    call = stub.ServerReflectionInfo(timeout=TIMEOUT_S)
    await call.write(reflection_pb2.ServerReflectionRequest(list_services=""))
    names = {service.name for service in (await call.read()).list_services_response.service}
    assert {
        "quorumlog.v1.Log",
        "quorumlog.v1.Topics",
        "quorumlog.v1.Cluster",
        "grpc.health.v1.Health",
    } <= names
    call.cancel()


async def test_a_node_starts_without_reflection_if_protobuf_is_too_old(start_node, monkeypatch, caplog):
    await start_node()  # all other generated code is loaded now
    for name in [each for each in sys.modules if each.startswith("grpc_reflection")]:
        monkeypatch.delitem(sys.modules, name)
    monkeypatch.setattr(runtime_version, "MAJOR", 5)
    node = await start_node(node_id="n2")
    await node.create("orders")
    assert [each.levelname for each in caplog.records if each.name.endswith(".reflection")] == ["WARNING"]


async def test_a_method_that_does_not_exist_is_unimplemented(node: LocalNode) -> None:
    with pytest.raises(grpc.aio.AioRpcError) as caught:
        await node.channel.unary_unary("/quorumlog.v1.Log/Erase")(b"", timeout=TIMEOUT_S)
    assert caught.value.code() is grpc.StatusCode.UNIMPLEMENTED


async def test_calls_at_once_are_bounded(start_node: StartNode) -> None:
    node = await start_node(limits__concurrent_calls="3")
    await node.create("orders")
    await node.produce(batch_of("orders"))
    streams = await node.open_streams("orders", 3)
    refused = PartitionStream(node.log, "orders")
    with pytest.raises(grpc.aio.AioRpcError) as caught:
        await refused.read()
    assert caught.value.code() is grpc.StatusCode.RESOURCE_EXHAUSTED
    for stream in streams:
        stream.cancel()


async def test_a_stop_lets_writes_finish_and_ends_streams(start_node: StartNode) -> None:
    node = await start_node(limits__shutdown_grace="10s")
    await node.create("orders")
    consumer = PartitionStream(node.log, "orders")
    waiting = asyncio.ensure_future(node.fetch("orders", 0, max_wait_ms=20_000))
    producer = node.log.ProduceStream(timeout=TIMEOUT_S)
    node.engine.hold()
    await producer.write(service_pb2.ProduceRequest(batches=[batch_of("orders")]))
    unary = asyncio.ensure_future(node.produce(batch_of("orders")))
    await until(lambda: node.engine.waiting_count == 2, pause_s=0)
    stopping = asyncio.ensure_future(node.node.stop())
    with pytest.raises(grpc.aio.AioRpcError) as caught:
        await consumer.read()
    assert error_info(caught.value).reason == "SHUTTING_DOWN"
    with pytest.raises(grpc.aio.AioRpcError) as caught:
        await waiting
    assert error_info(caught.value).reason == "SHUTTING_DOWN"
    node.engine.release()
    assert sorted([(await producer.read()).results[0].base_offset, (await unary).base_offset]) == [0, 1]
    with pytest.raises(grpc.aio.AioRpcError) as caught:
        await producer.read()
    assert error_info(caught.value).reason == "SHUTTING_DOWN"
    await stopping
    node._is_stopped = True


async def test_what_was_written_is_there_after_a_restart(start_node: StartNode) -> None:
    first = await start_node(log__segment_entries="4")
    await first.create("orders", 2)
    for number in range(11):
        await first.produce(batch_of("orders", [b"%d" % number]))
    await first.stop()
    second = await start_node(log__segment_entries="4")
    response = await second.fetch("orders", 0)
    assert [batch.base_offset for batch in response.batches] == list(range(11))
    assert (await second.produce(batch_of("orders"))).base_offset == 11


async def test_a_directory_in_use_or_of_another_is_refused(node: LocalNode, tmp_path: Path) -> None:
    with pytest.raises(Locked):
        await LocalNode.start(config_for(tmp_path / "n1"))
    with pytest.raises(DirectoryRefused):
        await LocalNode.start(config_for(tmp_path / "n1", "n2"))


async def test_a_client_port_in_use_is_an_error(node: LocalNode, tmp_path: Path) -> None:
    with pytest.raises(OSError, match=r"client\.listen: .* cannot be bound"):
        await LocalNode.start(config_for(tmp_path / "other", client__listen=node.address))


async def test_health_says_whether_the_stored_files_are_intact(tmp_path: Path) -> None:
    node = await LocalNode.start(config_for(tmp_path))
    assert await node.health_of("intact") == "SERVING"
    for alarms, expected in (({"DAMAGE 1.log", "DISK_FULL"}, "NOT_SERVING"), ({"DISK_FULL"}, "SERVING")):
        node.engine.alarms = alarms
        for listener in node.engine.on_alarms:
            listener()
        while await node.health_of("intact") != expected:
            pass
    assert await node.health_of("") == "SERVING"
    await node.stop()
