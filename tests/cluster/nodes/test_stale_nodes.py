"""A stale node in its HTTP probes and metrics, and a frozen one on each wire."""

from __future__ import annotations

import urllib.error
import urllib.request

import pytest

from quorumlog.client import Client
from quorumlog.client.connection import silence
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


@pytest.fixture
def topic(cluster):
    name = cluster.topic()
    write(cluster, name, b"old")
    cluster.wait_caught_up()
    return name


@pytest.fixture
def follower(cluster):
    return min(set(cluster.node_ids) - {cluster.wait_leader()})


def write(cluster, topic, value):
    with cluster.client() as client, client.producer() as producer:
        producer.send(topic, value)


def get(cluster, node_id, path):
    try:
        response = urllib.request.urlopen(f"http://{cluster.http_address(node_id)}{path}", timeout=20)
    except urllib.error.HTTPError as error:
        response = error
    with response:
        return response.read().decode()


def wait_stale(cluster, node_id):
    eventually(lambda: "\nquorumlog_is_stale 1" in get(cluster, node_id, "/metrics"), f"{node_id} is stale")


@pytest.mark.long
def test_a_follower_that_hears_the_leader_but_lags_is_reported(cluster, topic, follower):
    cluster.fill_disk(follower)
    write(cluster, topic, b"new")
    wait_stale(cluster, follower)
    client = cluster.client()
    assert "lags behind the leader" in get(cluster, follower, "/readyz/caught_up")
    assert "lags behind the leader" in client.status().node(follower).stale
    compared = client.compare_replicas()
    assert (compared.equal, compared.is_good, list(compared.incomplete)) == (False, True, [follower])
    cluster.repair_disk(follower)
    eventually(lambda: get(cluster, follower, "/readyz") == "ok\n", "it is ready again")
    assert client.compare_replicas().equal


@pytest.mark.sample(2)
@pytest.mark.parametrize("fast_wire", [True, False])
def test_a_reader_leaves_a_frozen_node_without_waiting_for_a_timeout(cluster, topic, fast_wire, monkeypatch):
    monkeypatch.setattr(silence, "DEAD_S", 600.0)
    frozen = cluster.wait_leader()
    with Client(cluster.servers, fast_wire=fast_wire) as client, client.producer() as producer:
        consumer = client.consumer(topic, start="latest", from_node="leader")
        consumer.getmany(timeout_ms=500)
        producer.send(topic, b"before")
        assert consumer.getone().value == b"before"
        cluster.pause(frozen)
        producer.send(topic, b"after")
        assert [each.value for each in consumer.getmany(timeout_ms=20_000)] == [b"after"]
