"""What LocalCluster does to its nodes, and what a client sees of it."""

from __future__ import annotations

import asyncio
import math
import os
from collections.abc import Callable, Iterator
from contextlib import closing
from pathlib import Path

import pytest

from quorumlog.client import QuorumlogError, UnknownTopic
from quorumlog.testing.cluster import LocalCluster
from quorumlog.testing.relay import Relay
from tests.support.waiting import UNIT_S, eventually


@pytest.fixture(scope="module")
def processes(tmp_path_factory: pytest.TempPathFactory) -> Iterator[LocalCluster]:
    with LocalCluster(tmp_path_factory.mktemp("cluster")) as cluster:
        yield cluster


@pytest.fixture
def cluster(processes: LocalCluster) -> Iterator[LocalCluster]:
    yield processes
    processes.reset()


def read(cluster: LocalCluster, topic: str, node_id: str) -> list[bytes | None]:
    with cluster.client() as client:
        consumer = client.consumer(topic, end="latest", from_node=node_id, consistency="committed")
        return [record.value for record in consumer]


def test_a_killed_leader_is_replaced_and_comes_back(cluster: LocalCluster) -> None:
    topic = cluster.topic("orders")
    producer = cluster.client().producer()
    producer.send(topic, b"before")
    leader = cluster.wait_leader()
    cluster.kill(leader)
    producer.send(topic, b"after")
    assert cluster.wait_leader() != leader
    cluster.start(leader)
    cluster.wait_caught_up()
    assert read(cluster, topic, leader) == [b"before", b"after"]


@pytest.mark.long
def test_who_is_cut_off_lags_until_it_is_healed(cluster: LocalCluster) -> None:
    topic = cluster.topic()
    with cluster.client() as client, client.producer() as producer:
        producer.send(topic, b"before")
        cluster.wait_caught_up()
        follower = next(name for name in cluster.node_ids if name != cluster.wait_leader())
        cluster.partition({follower})
        producer.send(topic, b"meanwhile")
        assert read(cluster, topic, follower) == [b"before"]
        with pytest.raises(TimeoutError, match="every node has applied"):
            cluster.wait_caught_up(timeout_s=0.3)
        cluster.heal()
        cluster.wait_caught_up()
        assert read(cluster, topic, follower) == [b"before", b"meanwhile"]


def test_a_leader_that_is_cut_off_acknowledges_nothing(cluster: LocalCluster) -> None:
    topic = cluster.topic()
    leader = cluster.wait_leader()
    cluster.partition({leader}, set(cluster.node_ids) - {leader})
    with cluster.client() as client, client.producer() as producer:
        place = producer.send(topic, b"elsewhere")
    assert cluster.wait_leader() != leader
    assert read(cluster, topic, leader) == []
    cluster.heal()
    cluster.wait_caught_up()
    assert read(cluster, topic, leader) == [b"elsewhere"]
    assert place.offset == 0


def block_links(cluster: LocalCluster, node: str, *directions: str) -> None:
    for peer, direction in zip(sorted(set(cluster.node_ids) - {node}), directions, strict=False):
        cluster.block_link(*{"out": (node, peer), "in": (peer, node)}[direction])


CUTS = {
    "isolate": LocalCluster.isolate,
    "partition": lambda cluster, node: cluster.partition({node}),
    "outgoing": lambda cluster, node: block_links(cluster, node, "out", "out"),
    "incoming": lambda cluster, node: block_links(cluster, node, "in", "in"),
    "one of each": lambda cluster, node: block_links(cluster, node, "in", "out"),
}


@pytest.mark.parametrize("cut", CUTS)
@pytest.mark.long
async def test_the_waits_never_return_a_leader_that_is_cut_off(cluster: LocalCluster, cut: str) -> None:
    old = cluster.wait_leader()
    CUTS[cut](cluster, old)
    assert old not in await asyncio.gather(cluster.leader(), asyncio.to_thread(cluster.wait_leader))
    cluster.topic()


def test_a_leader_needs_intact_links_to_a_majority(cluster: LocalCluster) -> None:
    block_links(cluster, cluster.wait_leader(), "out")
    cluster.wait_leader()
    cluster.partition({"n1"}, {"n2"})
    with pytest.raises(TimeoutError):
        cluster.wait_leader(timeout_s=0.1)


@pytest.mark.long
def test_a_follower_that_is_cut_off_right_after_the_start_serves_reads(tmp_path: Path) -> None:
    with LocalCluster(tmp_path) as cluster:
        topic = cluster.topic()
        follower = a_follower(cluster)
        cluster.isolate(follower)
        assert read(cluster, topic, follower) == []


def test_a_paused_leader_is_replaced(cluster: LocalCluster) -> None:
    topic = cluster.topic()
    leader = cluster.wait_leader()
    cluster.pause(leader)
    with cluster.client() as client, client.producer() as producer:
        producer.send(topic, b"meanwhile")
    cluster.resume(leader)
    cluster.wait_caught_up()
    assert read(cluster, topic, leader) == [b"meanwhile"]


def a_follower(cluster: LocalCluster) -> str:
    cluster.wait_caught_up()
    return min(set(cluster.node_ids) - {cluster.wait_leader()})


@pytest.mark.sample(4)
@pytest.mark.parametrize(
    "inject",
    [
        LocalCluster.fill_disk,
        LocalCluster.isolate,
        pytest.param(lambda cluster, node: cluster.block_link(cluster.wait_leader(), node), id="block_link"),
        pytest.param(lambda cluster, node: cluster.slow_link(node, 600), id="latency"),
        pytest.param(lambda cluster, node: cluster.slow_link(node, bytes_per_s=100), id="bandwidth"),
    ],
)
def test_a_sick_follower_lags_until_the_reset(
    cluster: LocalCluster, inject: Callable[[LocalCluster, str], None]
) -> None:
    topic, producer = cluster.topic(), cluster.client().producer()
    inject(cluster, a_follower(cluster))
    producer.send(topic, bytes(50_000))
    with pytest.raises(TimeoutError, match="every node has applied"):
        cluster.wait_caught_up(timeout_s=0.3)
    assert all(node.is_running for node in cluster._nodes)
    cluster.reset()
    cluster.wait_caught_up()


@pytest.mark.parametrize("fault", [{"delay_s": 600}, {"rate": 0.001}])
async def test_healing_delivers_the_data_that_a_slow_link_still_holds(fault) -> None:
    received, taken = asyncio.Queue(), asyncio.Event()

    class Watched(Relay):
        async def intercept(self, pipe, link, chunk):
            taken.set()
            return chunk

    async def receive(reader, writer):
        with closing(writer):
            while data := await reader.read(1):
                received.put_nowait(data)

    async with await asyncio.start_server(receive, "127.0.0.1", 0) as server, Watched() as relay:
        target = f"127.0.0.1:{server.sockets[0].getsockname()[1]}"
        host, port = (await relay.serve("b", "127.0.0.1:0", target, dialler="a")).split(":")
        await relay.obey({"links": [("a", "b")], "shape": fault})
        _, writer = await asyncio.open_connection(host, int(port))
        with closing(writer):
            writer.write(b"1")
            await taken.wait()
            await relay.obey({"heal": True})
            writer.write(b"2")
            async with asyncio.timeout(10 * UNIT_S):
                assert [await received.get(), await received.get()] == [b"1", b"2"]


@pytest.mark.long
def test_a_node_reports_its_disk_faults(cluster: LocalCluster) -> None:
    client, follower = cluster.client(), a_follower(cluster)
    cluster.slow_disk(follower, math.inf)
    cluster.topic()
    eventually(lambda: "DISK_STALLED" in str(client.status().node(follower).alarms).upper(), "an alarm")
    cluster.fill_disk(follower)
    eventually(lambda: client.status().node(follower).disk_free_bytes == 0, "no free space")
    cluster.repair_disk(follower)
    # A busy machine may have raised other alarms, which take 30 s to clear.
    eventually(lambda: "DISK" not in str(client.status().node(follower).alarms).upper(), "no disk alarm")


@pytest.mark.long
def test_a_removed_leader_rejoins_at_the_reset(cluster: LocalCluster) -> None:
    def are_all_connected():  # after an earlier test's partition, the followers may still be redialling
        nodes = cluster.client().status().nodes
        return sum(peer.connected for node in nodes for peer in node.peers) == 6

    eventually(are_all_connected, "every node has a session with each peer")
    leader = cluster.wait_leader()
    cluster.remove(leader)
    cluster.topic()
    cluster.wait_caught_up()
    assert cluster.wait_leader() != leader
    cluster.reset()
    cluster.wait_caught_up()
    assert {each.node_id for each in cluster.client().members() if not each.learner} == set(cluster.node_ids)


def test_invalid_faults_are_refused(cluster: LocalCluster) -> None:
    for message, inject in {
        "unknown nodes: n9": lambda: cluster.fill_disk("n9"),
        "must be different nodes": lambda: cluster.block_link("n1", "n1"),
        "needs delay_s or bytes_per_s": lambda: cluster.slow_link("n1"),
        "more than 0": lambda: cluster.slow_link("n1", bytes_per_s=0),
        "at least 0": lambda: cluster.slow_disk("n1", -1),
        "was not removed": lambda: cluster.rejoin("n1"),
    }.items():
        with pytest.raises(ValueError, match=message):
            inject()


async def test_it_is_awaited_too(cluster: LocalCluster) -> None:
    topic = cluster.topic()
    async with cluster.async_client() as client:
        async with client.producer() as producer:
            await producer.send(topic, b"one")
        leader = await cluster.leader()
        assert leader in cluster.node_ids
        await client.transfer_leadership(next(name for name in cluster.node_ids if name != leader))
        assert await cluster.leader() != leader
        await cluster.caught_up()


def test_a_stopped_node_hands_over(cluster: LocalCluster) -> None:
    leader = cluster.wait_leader()
    cluster.stop(leader)
    assert cluster.wait_leader() != leader


def test_a_test_finds_nothing_of_the_one_before(processes: LocalCluster) -> None:
    topic = processes.topic("orders")
    client = processes.client()
    leader = processes.wait_leader()
    other = next(name for name in processes.node_ids if name != leader)
    processes.kill(leader)
    processes.partition({other})
    processes.reset()
    processes.wait_caught_up(timeout_s=10)
    with pytest.raises(QuorumlogError):
        client.list_topics()
    with processes.client() as another, pytest.raises(UnknownTopic):
        another.describe_topic(topic)


def test_an_invalid_name_is_an_error(cluster: LocalCluster) -> None:
    with pytest.raises(ValueError, match="unknown nodes: n9; expected n1, n2, n3"):
        cluster.partition({"n9"})


def test_no_process_is_left_behind(tmp_path: Path) -> None:
    with LocalCluster(tmp_path, 1) as cluster:
        pids = [node.pid for node in cluster._nodes]
        cluster.pause("n1")
    for pid in pids:
        with pytest.raises(ProcessLookupError):
            os.kill(pid, 0)
