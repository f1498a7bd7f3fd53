"""Nodes that lose their disks come back as new members; nothing that was acknowledged goes with them."""

from __future__ import annotations

import grpc

from quorumlog.proto import service_pb2
from tests.support.cluster.disks import SMALL_SEGMENTS, TOPIC, check_logs_are_equal, replace_disk
from tests.support.load import Load, check_replica
from tests.support.nodes import NodeCluster, StartCluster
from tests.support.waiting import UNIT_S, eventually


def test_nodes_that_are_wiped_one_after_the_other_come_back_under_any_leader(
    start_cluster: StartCluster,
) -> None:
    """Each replays a log whose older lists of members know others by directories that are gone."""
    cluster = start_cluster(settings=SMALL_SEGMENTS)
    cluster.replica("n1").create_topic(TOPIC)
    with Load("load", cluster.bootstrap_servers, TOPIC) as load:
        for wiped, leader in (("n1", "n3"), ("n2", "n1"), ("n3", "n2")):
            load.wait_for_more()
            let_lead(cluster, leader)
            replace_disk(cluster, wiped, leader)
        load.wait_for_more()
        promised = load.finish()
    for node in cluster:
        check_replica(cluster.replica(node.node_id), TOPIC, promised)
    check_logs_are_equal(cluster)


def let_lead(cluster: NodeCluster, node_id: str) -> None:
    """Move leadership to this node."""

    def leads() -> bool:
        leader = cluster.wait_for_leader()
        request = service_pb2.TransferLeadershipRequest(target=node_id)
        try:
            cluster.replica(leader).cluster.TransferLeadership(request, timeout=10 * UNIT_S)
        except grpc.RpcError as error:
            if error.code() is not grpc.StatusCode.UNAVAILABLE:
                raise
        return cluster.wait_for_leader() == node_id

    eventually(leads, f"{node_id} leads")
