"""Which node serves `from_node="follower"`."""

from __future__ import annotations

import pytest

from quorumlog.client.connection import followers
from tests.support.waiting import eventually

pytestmark = pytest.mark.slow


@pytest.fixture(autouse=True)
def frequent_checks(monkeypatch):
    monkeypatch.setattr(followers, "CHECK_S", 0.1)


def streams(cluster, node_id):
    return cluster.node(node_id).process.services.runner.calls.open_streams["FetchStream"]


def wait_for_reader(cluster, among):
    def only_reader():
        serving = [each for each in cluster.node_ids if streams(cluster, each)]
        return len(serving) == 1 and serving[0] in among and serving[0]

    return eventually(only_reader, f"one of {among} serves the stream")


@pytest.mark.parametrize("group", [None, "billing"])
def test_an_idle_reader_leaves_each_node_that_becomes_the_leader(cluster, group):
    topic, admin = cluster.topic(), cluster.client()
    with cluster.client().consumer(topic, from_node="follower", group=group) as consumer:
        admin.append(topic, b"first")
        assert consumer.getone().offset == 0
        for offset in (1, 2):
            admin.transfer_leadership(wait_for_reader(cluster, cluster.followers()))
            wait_for_reader(cluster, cluster.followers())
            admin.append(topic, b"next")
            assert consumer.getone().offset == offset


def test_the_leader_serves_only_until_there_is_a_follower(cluster):
    topic = cluster.topic()
    leader = cluster.wait_leader()
    others = cluster.followers()
    with cluster.client() as client, client.producer() as producer:
        consumer = client.consumer(topic, from_node="follower")
        producer.send(topic, b"three nodes")
        assert consumer.getone().offset == 0
        for each in others:
            cluster.remove(each)
        producer.send(topic, b"one node")
        assert consumer.getone().offset == 1
        wait_for_reader(cluster, {leader})
        cluster.rejoin(others[0])
        wait_for_reader(cluster, {others[0]})
        producer.send(topic, b"two nodes")
        assert consumer.getone().offset == 2
