"""Any node takes any call: a write reaches the leader through every node, or its caller learns who leads."""

from __future__ import annotations

import threading
from concurrent.futures import ThreadPoolExecutor
from itertools import chain

import grpc
import pytest

from tests.support.node.requests import error_info
from tests.support.nodes import NodeCluster, StartCluster
from tests.support.tokens import raft_index_of
from tests.support.waiting import eventually

TOPIC = "events"


@pytest.fixture
def cluster(shared: NodeCluster) -> NodeCluster:
    return shared


@pytest.mark.quick
def test_records_produced_at_each_node_end_up_on_all_nodes_in_one_order(cluster: NodeCluster) -> None:
    cluster.replica("n1").create_topic(TOPIC)
    results = []
    for node in cluster:
        for number in range(3):
            value = f"{node.node_id}-{number}".encode()
            result = cluster.replica(node.node_id).produce(TOPIC, [value])
            assert not result.HasField("failure"), result.failure
            results.append((result.base_offset, value, raft_index_of(result.token)))
    assert [offset for offset, _, _ in results] == list(range(9))
    last_index = results[-1][2]
    for node in cluster:
        values = cluster.replica(node.node_id).values(TOPIC, at_least_index=last_index)
        assert values == [value for _, value, _ in results]


def test_a_topic_created_through_a_follower_is_known_everywhere(cluster: NodeCluster) -> None:
    created = cluster.replica(cluster.followers()[0]).create_topic(TOPIC, partitions=3)
    cluster.wait_until_applied(created)
    for node in cluster:
        result = cluster.replica(node.node_id).produce(TOPIC, [node.node_id.encode()], partition=2)
        assert not result.HasField("failure"), result.failure


def test_a_follower_that_shall_not_forward_names_the_leader(cluster: NodeCluster) -> None:
    cluster.replica("n1").create_topic(TOPIC)
    leader = cluster.wait_for_leader()
    follower = cluster.followers()[0]
    with pytest.raises(grpc.RpcError) as refused:
        cluster.replica(follower).produce(TOPIC, [b"value"], forward=False)
    assert refused.value.code() is grpc.StatusCode.FAILED_PRECONDITION
    reason, metadata = error_info(refused.value)
    assert reason == "NOT_LEADER"
    assert metadata["leader_id"] == leader
    assert metadata["leader_address"] == cluster[leader].client_address
    assert cluster.replica(leader).values(TOPIC) == []


def test_the_leader_takes_what_shall_not_be_forwarded(cluster: NodeCluster) -> None:
    leader = cluster.wait_for_leader()
    cluster.replica(leader).create_topic(TOPIC)
    result = cluster.replica(leader).produce(TOPIC, [b"value"], forward=False)
    assert (result.base_offset, result.HasField("failure")) == (0, False)


@pytest.mark.parametrize("size", [5, 40_000], ids=["on the stream", "unary"])
def test_no_forwarded_write_loses_its_outcome_when_the_leader_stops(
    start_cluster: StartCluster, size: int
) -> None:
    cluster = start_cluster(settings={"limits.shutdown_grace": "1h"})
    leader = cluster.wait_for_leader()
    cluster.replica(leader).create_topic(TOPIC)
    offsets = {name: [] for name in cluster.followers()}
    stopped = threading.Event()

    def write(name) -> None:
        replica = cluster.replica(name)
        while not stopped.is_set():
            try:
                offsets[name].append(replica.produce(TOPIC, [bytes(size)]).base_offset)
            except grpc.RpcError as error:
                if error_info(error)[0] != "NO_LEADER":  # an election can be slow on a busy machine
                    raise

    with ThreadPoolExecutor(32) as pool:
        writers = [pool.submit(write, name) for name in [*offsets] * 16]
        try:
            eventually(lambda: min(map(len, offsets.values())) > 50, "both followers forward writes")
            cluster.stop(leader)
        finally:
            stopped.set()
    assert [writer.exception() for writer in writers] == [None] * 32
    acknowledged = sorted(chain(*offsets.values()))
    assert acknowledged == list(range(len(acknowledged)))
