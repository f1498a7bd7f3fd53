"""Metadata and leader hints: the brokers, the leader and the authorized operations."""

import pytest

from tests.cluster.kafka.wire import (
    Wire,
    batch,
    errors_of,
    eventually,
    production,
    roles,
)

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


def test_the_leader_is_a_listed_broker_also_without_a_majority(quorumlog_kafka_cluster):
    cluster = quorumlog_kafka_cluster
    name = cluster.topic()
    leader, follower = roles(cluster)
    cluster.partition([leader], [follower])
    with Wire(cluster.kafka_address(leader)) as one, Wire(cluster.kafka_address(follower)) as other:
        for wire in (one, other):
            wire.send("Metadata", 12, topics=[{"name": name}])
        for response in (one.receive(), other.receive()):
            assert not errors_of(response)
            assert {response.controller_id, response.topics[0].partitions[0].leader_id} <= set(
                addresses(response)
            )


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
