"""What clients and operators see of a stale node, with and without a majority."""

from __future__ import annotations

import urllib.error
import urllib.request

import pytest

from quorumlog.client import Client, NotCaughtUp, OutcomeUnknown, Timeout
from quorumlog.client.connection import silence
from quorumlog.proto.token import raft_index_in
from quorumlog.testing.cluster import LocalCluster
from tests.support.waiting import eventually

WARNING = "reads may be stale"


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


def values(client, topic, **options):
    with client.consumer(topic, end="latest", **options) as consumer:
        return [record.value for record in consumer]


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
def test_lookups_are_current_before_the_node_notices_its_isolation(cluster, topic, follower, caplog):
    with Client(cluster.address(follower)) as client, cluster.client().producer() as producer:
        producer.send(topic, b"older")
        cluster.isolate(follower)
        producer.send(topic, b"new")
        assert client.end_offsets(topic) == {0: 3}
    assert WARNING not in caplog.text


@pytest.mark.long
def test_the_address_of_a_stale_node_is_enough(cluster, topic, follower, caplog):
    cluster.isolate(follower)
    write(cluster, topic, b"new")
    wait_stale(cluster, follower)
    for from_node in ("any", "leader", "nearest"):
        with Client(cluster.address(follower)) as client:
            assert values(client, topic, from_node=from_node) == [b"old", b"new"]
    unconnected = Client(cluster.address(follower))
    assert values(unconnected, topic, start=2) == []
    unconnected.close()
    assert WARNING not in caplog.text


def test_a_session_never_reads_backwards(cluster, topic, follower, caplog):
    with Client(cluster.servers, request_timeout_ms=3000) as client:
        with client.consumer(topic, from_node="leader") as consumer:
            assert consumer.getone().value == b"old"
            before = client.session_token
            cluster.isolate(follower)
            write(cluster, topic, b"new")
            assert consumer.getone().value == b"new"
        assert not before.covers(client.session_token)
        wait_stale(cluster, follower)
        with pytest.raises((NotCaughtUp, Timeout)):
            values(client, topic, from_node=follower)
        assert values(client, topic, from_node=follower, consistency="committed") == [b"old"]
    assert WARNING in caplog.text


@pytest.mark.long
@pytest.mark.parametrize("fault", ["kill", "pause"])
def test_without_a_majority_reads_continue_with_a_warning(cluster, topic, follower, caplog, fault):
    client = cluster.client()
    for other in set(cluster.node_ids) - {follower}:
        getattr(cluster, fault)(other)
    assert values(client, topic) == [b"old"]
    client.close()  # waits for its log records
    assert caplog.text.count(WARNING) == 1


@pytest.mark.long
def test_a_consumer_leaves_its_stale_node_when_a_majority_is_back(cluster, topic, follower):
    client, others = cluster.client(), sorted(set(cluster.node_ids) - {follower})
    cluster.isolate(follower)
    for other in others:
        cluster.kill(other)
    with client.consumer(topic) as consumer:
        assert consumer.getone().value == b"old"
        cluster.start(*others)
        cluster.wait_leader()
        write(cluster, topic, b"new")
        assert [record.value for record in consumer.getmany(20_000)] == [b"new"]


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


@pytest.mark.long
def test_verify_compares_the_members_when_a_removed_node_is_asked(cluster, topic, follower):
    cluster.remove(follower)
    with cluster.client().producer() as producer:
        written = producer.send(topic, b"new")
    with Client(cluster.address(follower)) as client:
        compared = client.compare_replicas()
    assert compared.equal
    assert set(compared.nodes) == set(cluster.node_ids) - {follower}
    assert compared.last_index >= raft_index_in(written.token)


@pytest.mark.long
def test_a_client_discovers_the_cluster_without_connect(cluster, topic):
    leader = cluster.wait_leader()
    client = Client(cluster.address(leader))
    with client.producer() as producer:
        producer.send(topic, b"before")
        cluster.kill(leader)
        assert producer.send(topic, b"after").offset == 2
    client.close()


def test_a_resolved_transaction_joins_the_session(cluster, topic):
    client, leader = cluster.client(), cluster.wait_leader()
    with client.transaction() as first:
        first.send(topic, b"first")
    for node_id in cluster.node_ids:
        cluster.slow_disk(node_id, 1.0)
    with pytest.raises(OutcomeUnknown), client.transaction(timeout_ms=600) as tx:
        tx.send(topic, b"late")
    for node_id in cluster.node_ids:
        cluster.repair_disk(node_id)
    assert tx.outcome()
    assert [(each.topic, each.offset) for each in tx.result.records] == [(topic, 2)]
    assert not first.result.token.covers(client.session_token)
    assert values(client, topic, from_node=leader)[-1] == b"late"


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
