"""What clients and operators see of a stale node, with and without a majority."""

from __future__ import annotations

import urllib.error
import urllib.request
from concurrent.futures import ThreadPoolExecutor

import pytest

from quorumlog.client import Client, NotCaughtUp, OutcomeUnknown, Timeout
from quorumlog.client.connection import silence
from quorumlog.proto.token import raft_index_in
from quorumlog.testing.cluster import LocalCluster
from tests.support.waiting import UNIT_S, eventually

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
    with client.consumer(topic) as consumer:
        assert consumer.getone().value == b"old"
    client.close()  # waits for its log records
    assert caplog.text.count(WARNING) == 1


def last_in_table(client, topic, **options):
    with client.table(topic, **options) as table:
        return table.get(b"k")


def last_of_key(client, topic, **options):
    with client.consumer(topic, key=b"k", end="latest", **options) as consumer:
        return list(consumer)[-1].value


def consumed_end(client, topic, **options):
    with client.consumer(topic, **options) as consumer:
        return consumer.end_offsets()[topic, 0] == 2 and b"last"


# Each returns the value of the topic's second and last record.
FINAL_READS = {
    "read_last": lambda client, topic, **options: client.read_last(topic, b"k", **options).value,
    "read_key": lambda client, topic, **options: client.read_key(topic, b"k", **options).records[-1].value,
    "read_many": lambda client, topic, **options: client.read_many(topic, 1, 1, **options).records[-1].value,
    "to the end": lambda client, topic, **options: values(client, topic, **options)[-1],
    "reverse": lambda client, topic, **options: values(client, topic, reverse=True, **options)[0],
    "key": last_of_key,
    "end_offsets of a consumer": consumed_end,
    "end_offsets": lambda client, topic, **options: (
        client.end_offsets(topic, **options) == {0: 2} and b"last"
    ),
    "table": last_in_table,
}


@pytest.mark.parametrize("fault", ["no majority", "from_node"])
@pytest.mark.parametrize("fast_wire", [True, pytest.param(False, marks=pytest.mark.long)])
def test_a_stale_node_gives_no_result_that_looks_final(cluster, topic, follower, fault, fast_wire):
    def check(name):
        with pytest.raises(NotCaughtUp, match='consistency="committed"'):
            FINAL_READS[name](client, topic, **options)
        assert FINAL_READS[name](client, topic, consistency="committed", **options) == b"last"

    cluster.client().append(topic, b"last", key=b"k")
    cluster.wait_caught_up()
    options = {"from_node": follower} if fault == "from_node" else {}
    names = [name for name in FINAL_READS if not options or name not in ("table", "end_offsets")]
    timeout_ms = int(5_000 * UNIT_S)
    with Client(cluster.servers, request_timeout_ms=timeout_ms, fast_wire=fast_wire) as client:
        if options:
            cluster.isolate(follower)
        for other in () if options else set(cluster.node_ids) - {follower}:
            cluster.kill(other)
        wait_stale(cluster, follower)
        with ThreadPoolExecutor(len(names)) as threads:
            list(threads.map(check, names))
        assert client.read_many(topic, 0, 1, **options).records[0].value == b"old"
        for key in ({}, {"key": b"k"}):
            with client.consumer(topic, start=-1, **key, **options) as following:
                assert following.getone().value == b"last"


@pytest.mark.parametrize("fast_wire", [True, False])
def test_a_page_has_caught_up_only_if_the_leader_says_so(cluster, topic, follower, fast_wire):
    writer = cluster.client()
    with Client(cluster.servers, fast_wire=fast_wire) as reader:
        cursor = reader.read_key(topic, b"k", from_node=follower).cursor
        for count in (1, 2, 100) * 5:
            before = writer.append(topic, b"before").offset
            reader.end_offsets(topic)
            written = writer.append(topic, b"x").offset
            assert reader.read_many(topic, before, count, from_node=follower).end_offset > written
            written = writer.append(topic, b"x", key=b"k").offset
            page = reader.read_key(topic, b"k", cursor=cursor, from_node=follower)
            assert ([each.offset for each in page], page.caught_up) == ([written], True)
            cursor = page.cursor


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
