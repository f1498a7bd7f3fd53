"""Real nodes whose data directory is deleted or moved: each logs why, stops, and acknowledges no more."""

from __future__ import annotations

from collections.abc import Callable
from pathlib import Path

import grpc
import pytest

from quorumlog.raft.base.errors import EXIT_DIRECTORY_GONE
from tests.support.cluster.disks import TOPIC, replace_disk
from tests.support.deleting import delete_in_use
from tests.support.load import Load, check_replica
from tests.support.nodes import NodeCluster, StartCluster


def move(path: Path) -> None:
    path.rename(path.with_name("moved"))


def until_it_ends(cluster: NodeCluster, node_id: str) -> int:
    """Write to a node until it ends; return the exit code. Nothing may be acknowledged."""
    node = cluster[node_id]
    while node.is_running:
        try:
            offset = cluster.replica(node_id).produce(TOPIC, [b"kept nowhere"])
        except grpc.RpcError:
            continue
        pytest.fail(f"offset {offset} was acknowledged")
    return node.wait_for_exit()


@pytest.mark.parametrize("deed", [delete_in_use, move])
def test_a_cluster_of_one_stops(start_cluster: StartCluster, deed: Callable[[Path], None]) -> None:
    cluster = start_cluster(1)
    (node,) = cluster
    replica = cluster.replica(node.node_id)
    replica.create_topic(TOPIC)
    replica.produce(TOPIC, [b"kept"])
    deed(node.data)
    assert until_it_ends(cluster, node.node_id) == EXIT_DIRECTORY_GONE
    assert "while this log was open" in node.log_text()
    assert "add it again" in node.log_text()
    if deed is move:
        node.data.with_name("moved").rename(node.data)
        cluster.start(node.node_id)
        assert cluster.replica(node.node_id).values(TOPIC)[0] == b"kept"


def test_a_node_that_has_nothing_to_do_stops_as_well(start_cluster: StartCluster) -> None:
    cluster = start_cluster(1)
    (node,) = cluster
    delete_in_use(node.data)
    assert node.wait_for_exit() == EXIT_DIRECTORY_GONE


def test_the_others_go_on_and_it_comes_back_as_a_new_member(start_cluster: StartCluster) -> None:
    cluster = start_cluster()
    cluster.replica("n1").create_topic(TOPIC)
    with Load("load", cluster.bootstrap_servers, TOPIC) as load:
        load.wait_for_more()
        gone = cluster.wait_for_leader()
        delete_in_use(cluster[gone].data)
        assert cluster[gone].wait_for_exit() == EXIT_DIRECTORY_GONE
        load.wait_for_more()
        cluster[gone].start()  # it made the directory again, empty
        heir = cluster.wait_for_leader([name for name in cluster.running if name != gone])
        cluster[gone].wait_until_serving()
        replace_disk(cluster, gone, heir)
        load.wait_for_more()
        promised = load.finish()
    for node in cluster:
        check_replica(cluster.replica(node.node_id), TOPIC, promised)
