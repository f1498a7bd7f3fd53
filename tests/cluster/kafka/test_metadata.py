"""Metadata and leader hints: the brokers, the leader and the authorized operations."""

import pytest

from quorumlog.testing.kafka import KafkaCluster
from tests.support.kafka.wire import Wire, batch, errors_of, production, roles
from tests.support.waiting import eventually

NOT_REQUESTED = -(2**31)


@pytest.fixture
def wire(quorumlog_kafka):
    with Wire(quorumlog_kafka.bootstrap_servers) as connection:
        connection.create("t", 3)
        yield connection


def addresses(response):
    return {each.node_id: f"{each.host}:{each.port}" for each in response.brokers}


def test_id_and_address_of_a_leader_hint_are_of_one_member(quorumlog_kafka_cluster):
    cluster = quorumlog_kafka_cluster
    name = cluster.topic()
    for _ in range(2):
        old, new = roles(cluster)
        cluster.client().transfer_leadership(new)
        with Wire(cluster.kafka_address(old)) as wire:
            response = wire.call("Produce", 11, **production(name, batch(b"v")))
            known = addresses(wire.call("Metadata", 12))
        (node,), hint = response.node_endpoints, response.responses[0].partition_responses[0].current_leader
        assert node.node_id == hint.leader_id
        assert known[node.node_id] == f"{node.host}:{node.port}" == cluster.kafka_address(new)


def test_metadata_lists_all_brokers_also_without_topics(quorumlog_kafka_cluster):
    cluster = quorumlog_kafka_cluster
    everyone = set(cluster.bootstrap_servers.split(","))
    for address in everyone:
        with Wire(address) as wire:  # an earlier test may have cut the nodes' connections
            eventually(lambda: set(addresses(wire.call("Metadata", 12, topics=[])).values()) == everyone)


@pytest.mark.parametrize("is_asked", [False, True])
def test_authorized_operations_are_given_if_asked_for(wire, is_asked):
    flags = {f"include_{each}authorized_operations": is_asked for each in ("topic_", "cluster_", "")}
    metadata = wire.call("Metadata", 10, topics=None, **flags)
    for operations in (
        metadata.cluster_authorized_operations,
        metadata.topics[0].topic_authorized_operations,
        wire.call("DescribeCluster", 1, **flags).cluster_authorized_operations,
        wire.call("DescribeGroups", 5, groups=["g"], **flags).groups[0].authorized_operations,
    ):
        assert operations > 0 if is_asked else operations == NOT_REQUESTED


@pytest.mark.long
def test_no_response_omits_a_member_that_is_down(quorumlog_kafka_cluster):
    """librdkafka discards an omitted broker, and hangs if that was its coordinator."""
    cluster = quorumlog_kafka_cluster
    everyone, (leader, follower) = set(cluster.bootstrap_servers.split(",")), roles(cluster)
    (other,) = set(cluster.node_ids) - {leader, follower}

    def listed(node):
        with Wire(cluster.kafka_address(node)) as wire:
            return set(addresses(wire.call("Metadata", 12, topics=[])).values())

    cluster.kill(other)
    assert listed(leader) == listed(follower) == everyone
    cluster.kill(follower)
    cluster.start(follower)  # it has no handshake with the third node
    assert listed(follower) == everyone
    cluster.partition([leader], [follower])
    assert listed(leader) == listed(follower) == everyone


@pytest.mark.long
def test_a_member_that_is_down_is_omitted_only_for_clients_that_cannot_hang(tmp_path):
    with KafkaCluster(tmp_path, 3) as cluster:
        leader, follower = roles(cluster)
        cluster.kill(follower)

        def count_for(software):
            with Wire(cluster.kafka_address(leader)) as wire:
                wire.call("ApiVersions", 3, client_software_name=software)
                return len(wire.call("Metadata", 12, topics=[]).brokers)

        eventually(lambda: count_for("confluent-kafka-python") == 2)
        with Wire(cluster.kafka_address(leader)) as wire:
            assert not errors_of(
                wire.call("InitProducerId", 4, transactional_id="tx", transaction_timeout=1_000)
            )
        assert [count_for(each) for each in ("confluent-kafka-python", "new", "kafka-python")] == [3, 3, 2]
