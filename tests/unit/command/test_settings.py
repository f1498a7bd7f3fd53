"""`quorumlog cluster config`, sizes of topics, and waiting for a node."""

from __future__ import annotations

import asyncio

import grpc.aio
import pytest
from grpc_health.v1 import health, health_pb2, health_pb2_grpc

from quorumlog.local.addresses import free_ports
from tests.support.client.clusters import RealCluster
from tests.support.command.running import run, start
from tests.support.fake_node import PINGS, FakeCluster
from tests.support.waiting import UNIT_S


@pytest.mark.long
async def test_settings_are_shown_and_those_of_the_cluster_can_change(cluster: RealCluster) -> None:
    table = (await run(cluster, "cluster", "config", "get")).out.splitlines()
    assert table[0].split() == ["KEY", "VALUE", "FROM"]
    rows = [line.split() for line in table]
    assert ["log.sync", "always", "the", "cluster"] in rows
    assert ["tls.key", "-", "not", "set"] in rows
    assert (await run(cluster, "cluster", "config", "set", "log.sync", "os")).out == "log.sync = os\n"
    assert (await run(cluster, "cluster", "config", "get", "log.sync")).out == "os\n"


@pytest.mark.long
async def test_refused_settings_are_reported_with_advice(cluster: RealCluster) -> None:
    for key, value, code, message in [
        ("log.sync", "never", 1, "error: log.sync: expected one of always, interval, os, got 'never'"),
        (
            "log.segment_bytes",
            "1",
            2,
            "log.segment_bytes is a node setting; `set` changes only cluster settings",
        ),
        ("log.synk", "os", 2, "unknown setting 'log.synk'; did you mean log.sync?"),
    ]:
        done = await run(cluster, "cluster", "config", "set", key, value)
        assert (done.code, done.out) == (code, "")
        assert message in done.err


@pytest.mark.long
async def test_topics_have_sizes_and_times(cluster: RealCluster) -> None:
    await run(cluster, "produce", "one", "x", "--count", "30")
    described = (await run(cluster, "topic", "describe", "one", "t")).out.splitlines()
    assert described[0].split()[-3:] == ["SIZE", "OLDEST", "NEWEST"]
    size = sum(len(each.body) for each in await cluster.batches("one"))
    assert f"  {size} B  " in described[1]
    assert described[2].split() == ["t", "0", "0", "0", "0"], "nothing is stored"
    (topics,) = (await run(cluster, "topic", "ls", "-o", "json")).json
    partition = topics[0]["partitions"][0]  # type: ignore[index]
    assert partition["bytes"] == size
    assert partition["first_append_time_ms"] > 0
    assert partition["last_append_time_ms"] >= partition["first_append_time_ms"]


@pytest.mark.sample(2)
@pytest.mark.fake_nodes
async def test_health_waits_for_a_node_that_starts(cluster: FakeCluster) -> None:
    (port,) = free_ports(1)
    address = f"127.0.0.1:{port}"
    waiting = await start(None, "health", "-s", address, "--wait", "60")
    servicer = health.aio.HealthServicer()
    await servicer.set("", health_pb2.HealthCheckResponse.NOT_SERVING)
    server = grpc.aio.server(options=PINGS)
    health_pb2_grpc.add_HealthServicer_to_server(servicer, server)
    server.add_insecure_port(address)
    await server.start()
    try:
        await servicer.set("", health_pb2.HealthCheckResponse.SERVING)
        async with asyncio.timeout(60 * UNIT_S):
            out, err = await waiting.communicate()
    finally:
        await server.stop(None)
    assert (waiting.returncode, out, err) == (0, f"{address}: serving\n".encode(), b"")


async def test_health_waits_at_most_the_given_time() -> None:
    (port,) = free_ports(1)
    done = await run(None, "health", "-s", f"127.0.0.1:{port}", "--wait", "0.2")
    assert done.code == 1
    assert "connection refused" in done.err
