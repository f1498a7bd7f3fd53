"""What clients see of a stale node, with and without a majority."""

from __future__ import annotations

import pytest

from quorumlog.client import Client, NotCaughtUp, OutcomeUnknown, Timeout
from quorumlog.proto.token import raft_index_in
from tests.support.waiting import eventually

pytestmark = pytest.mark.slow
WARNING = "reads may be stale"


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


def wait_stale(cluster, node_id):
    def why_stale():
        return client.status(local=True, node=address).node(node_id).stale

    with Client(address := cluster.address(node_id), require_leader=False, discovery=False) as client:
        eventually(why_stale, f"{node_id} is stale")


def test_lookups_are_current_before_the_node_notices_its_isolation(cluster, topic, follower, caplog):
    with Client(cluster.address(follower)) as client, cluster.client().producer() as producer:
        producer.send(topic, b"older")
        cluster.isolate(follower)
        producer.send(topic, b"new")
        assert client.end_offsets(topic) == {0: 3}
    assert WARNING not in caplog.text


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
def test_a_stale_node_gives_no_result_that_looks_final(cluster, topic, follower, fault):
    def check(name):
        with pytest.raises(NotCaughtUp, match='consistency="committed"'):
            FINAL_READS[name](client, topic, **options)
        assert FINAL_READS[name](client, topic, consistency="committed", **options) == b"last"

    cluster.client().append(topic, b"last", key=b"k")
    cluster.wait_caught_up()
    options = {"from_node": follower} if fault == "from_node" else {}
    names = [name for name in FINAL_READS if not options or name not in ("table", "end_offsets")]
    with Client(cluster.servers, request_timeout_ms=5_000) as client:
        if options:
            cluster.isolate(follower)
        for other in () if options else set(cluster.node_ids) - {follower}:
            cluster.kill(other)
        wait_stale(cluster, follower)
        for name in names:
            check(name)
        assert client.read_many(topic, 0, 1, **options).records[0].value == b"old"
        for key in ({}, {"key": b"k"}):
            with client.consumer(topic, start=-1, **key, **options) as following:
                assert following.getone().value == b"last"


def test_a_page_has_caught_up_only_if_the_leader_says_so(cluster, topic, follower):
    writer = cluster.client()
    with Client(cluster.servers) as reader:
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


def test_verify_compares_the_members_when_a_removed_node_is_asked(cluster, topic, follower):
    cluster.remove(follower)
    with cluster.client().producer() as producer:
        written = producer.send(topic, b"new")
    with Client(cluster.address(follower)) as client:
        compared = client.compare_replicas()
    assert compared.equal
    assert set(compared.nodes) == set(cluster.node_ids) - {follower}
    assert compared.last_index >= raft_index_in(written.token)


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
