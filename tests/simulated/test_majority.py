"""Without a majority nothing is acknowledged; records acknowledged before and after it stay."""

import time

import pytest

from quorumlog.client import Client, DeliveryTimeout
from tests.support.simulated.load import Load

pytestmark = pytest.mark.slow


def values(cluster, topic, node_id, **options):
    with Client(cluster.address(node_id), require_leader=False) as client:
        return [each.value for each in client.consumer(topic, end="latest", from_node=node_id, **options)]


@pytest.mark.parametrize(("fault", "remedy"), [("kill", "start"), ("pause", "resume")])
def test_a_minority_cannot_acknowledge(cluster, fault, remedy):
    topic, leader, followers = cluster.topic(), cluster.wait_leader(), cluster.followers()
    with Client(cluster.servers, append_timeout_ms=3_000) as client:
        client.append(topic, b"before")
        for node_id in followers:
            getattr(cluster, fault)(node_id)
        with pytest.raises(DeliveryTimeout):
            client.append(topic, b"alone")
        getattr(cluster, remedy)(followers[0])
        cluster.wait_leader()
        client.append(topic, b"together")
    for node_id in leader, followers[0]:  # the outcome of the write without a majority was unknown
        assert b" ".join(values(cluster, topic, node_id)) in (b"before together", b"before alone together")


def test_a_minority_still_serves_committed_records(cluster):
    topic, leader = cluster.topic(), cluster.wait_leader()
    cluster.client().append(topic, b"kept")
    for node_id in cluster.followers():
        cluster.kill(node_id)
    assert values(cluster, topic, leader, consistency="committed") == [b"kept"]


def test_a_leader_that_sleeps_through_an_election_follows_the_new_one(cluster):
    topic, sleeper, others = cluster.topic(), cluster.wait_leader(), cluster.followers()
    load = Load(cluster, others)
    with Client(cluster.address(sleeper), discovery=False) as pinned:
        cluster.pause(sleeper)
        assert cluster.wait_leader() in others
        load.wait_for_more()
        cluster.resume(sleeper)
        pinned.append(topic, b"through the sleeper")
    assert cluster.wait_leader() in others
    load.finish()
    for node_id in cluster.node_ids:
        assert values(cluster, topic, node_id) == [b"through the sleeper"]


def test_a_producer_continues_through_a_node_that_no_longer_leads(cluster):
    sleeper = cluster.wait_leader()
    load = Load(cluster, [sleeper], route="any", discovery=False)
    cluster.pause(sleeper)
    cluster.wait_leader()
    cluster.resume(sleeper)
    load.wait_for_more()
    load.finish()


@pytest.mark.simulated(settings={"raft.heartbeat": "200ms", "raft.election_timeout_min": "400ms"})
def test_the_longest_heartbeat_that_the_settings_allow_keeps_a_leader(cluster):
    term = cluster.client().status().term
    time.sleep(10)
    assert cluster.client().status().term == term
