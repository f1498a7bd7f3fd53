"""Which node serves `from_node="follower"`, as the nodes' own metrics report it."""

from __future__ import annotations

import asyncio
import re
import urllib.request

import pytest

import quorumlog
from quorumlog.client import AsyncClient, Client, ConnectionFailed
from quorumlog.client.connection import followers
from quorumlog.testing.cluster import LocalCluster
from tests.support.waiting import eventually


@pytest.fixture(scope="module")
def processes(tmp_path_factory):
    with LocalCluster(tmp_path_factory.mktemp("cluster")) as cluster:
        yield cluster


@pytest.fixture
def cluster(processes):
    yield processes
    processes.reset()


@pytest.fixture(autouse=True)
def frequent_checks(monkeypatch):
    monkeypatch.setattr(followers, "CHECK_S", 0.1)


def streams(cluster, node_id):
    with urllib.request.urlopen(f"http://{cluster.http_address(node_id)}/metrics", timeout=20) as response:
        found = re.search(r'\nquorumlog_streams\{method="FetchStream"\} (\d+)', response.read().decode())
    return int(found[1]) if found else 0


def wait_for_reader(cluster, among):
    def only_reader():
        serving = [each for each in cluster.node_ids if streams(cluster, each)]
        return len(serving) == 1 and serving[0] in among and serving[0]

    return eventually(only_reader, f"one of {among} serves the stream")


def followers_of(cluster):
    return set(cluster.node_ids) - {cluster.wait_leader()}


@pytest.mark.parametrize("fast_wire", [True, False])
async def test_a_busy_reader_that_moves_gets_each_record_once(cluster, fast_wire):
    topic = cluster.topic()

    def move():
        cluster.client().transfer_leadership(wait_for_reader(cluster, followers_of(cluster)))
        wait_for_reader(cluster, followers_of(cluster))

    async with AsyncClient(cluster.servers, fast_wire=fast_wire) as client, client.producer() as producer:
        consumer = client.consumer(topic, from_node="follower")
        await consumer.start()
        moving = asyncio.create_task(asyncio.to_thread(move))
        while not moving.done():
            await producer.send(topic, b"during")
        await moving
        last = await producer.send(topic, b"after")
        for offset in range(last.offset + 1):
            assert (await consumer.getone()).offset == offset


@pytest.mark.long
def test_a_node_named_follower_has_no_substitute(start_cluster):
    cluster = start_cluster(1)
    topic = cluster.topic()
    named = cluster.another("follower")
    cluster.start("follower")
    with cluster.client() as admin, admin.producer() as producer:
        admin.add_member("follower", named.addresses.peer)
        producer.send(topic, b"milk")
        assert admin.consumer(topic, from_node="follower").getone().value == b"milk"
    cluster.kill("follower")
    with Client(cluster.address("n1"), request_timeout_ms=2000, require_leader=False) as client:
        consumer = client.consumer(topic, from_node="follower")
        with pytest.raises(ConnectionFailed) as caught:
            consumer.getone()
    # n1 has the record, so it was no substitute. It is listed too if a lookup of the members failed there.
    assert named.client_address in {each.address for each in caught.value.attempts}


@pytest.mark.parametrize("reverse", [False, True])
def test_an_embedded_log_serves_follower_reads(tmp_path, reverse):
    with quorumlog.open(tmp_path / "log") as log, log.producer() as producer:
        log.ensure_topic("orders")
        producer.send("orders", b"milk")
        consumer = log.consumer("orders", from_node="follower", end="latest", reverse=reverse)
        assert [record.value for record in consumer] == [b"milk"]
