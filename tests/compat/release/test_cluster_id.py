"""The snapshots of the first release have no cluster id. An upgrade gives all members the same one."""

from __future__ import annotations

import pytest

from quorumlog.client import Client
from quorumlog.node import verify
from quorumlog.proto.entry_pb2 import StateSnapshot
from quorumlog.proto.service_pb2 import StatusRequest
from quorumlog.storage.format.snapshot import decode_snapshot
from tests.compat.previous import records
from tests.compat.previous.build import CHECKOUT, released_build
from tests.support.nodes import NodeCluster, StartCluster
from tests.support.releases import filled_node, lead, switch, upgrade
from tests.support.waiting import UNIT_S, eventually

pytestmark = pytest.mark.slow


def id_at(cluster: NodeCluster, name: str) -> bytes:
    return cluster.replica(name).cluster.Status(StatusRequest(local=True), timeout=20 * UNIT_S).cluster_id


def join(cluster: NodeCluster, client: Client) -> None:
    node = cluster.another("n2")
    cluster.start("n2")
    client.add_member("n2", node.peer_address)


def delete_first_segment(cluster: NodeCluster, client: Client) -> None:
    for topic in client.list_topics():
        client.delete_topic(topic.name)
    client.set_setting("log.retention_age", "1s")
    eventually(lambda: cluster.status("n1").log_start > 1, "the first membership entry is deleted", 90)
    client.set_setting("log.retention_age", "1d")


@pytest.mark.sample(3)
@pytest.mark.parametrize("source", ["the log", "a follower", "nowhere"])
def test_all_members_get_the_same_id(source: str, start_cluster: StartCluster) -> None:
    cluster = filled_node(released_build("e65d860"), start_cluster)
    for commit in ("35a39b7", "f248bb0") if source == "the log" else ("f248bb0",):
        switch(cluster, released_build(commit), "n1")
        with Client(cluster.bootstrap_servers) as client:
            client.upgrade()
    switch(cluster, CHECKOUT, "n1")
    with Client(cluster.bootstrap_servers) as client:
        derived = b""
        if source == "a follower":
            join(cluster, client)
            derived = eventually(lambda: id_at(cluster, "n2"), "n2 derives the id by replay")
        if source != "the log":
            delete_first_segment(cluster, client)
        lead(client, "n1")
        assert not id_at(cluster, "n1")
        eventually(lambda: upgrade(client) == CHECKOUT.level, "the level rises")
        assigned = id_at(cluster, "n1")
        assert assigned
        assert derived in (b"", assigned)
        if not derived:
            join(cluster, client)
        records.fill(client, "later")
        assert client.compare_replicas().equal
    cluster.stop()
    for node in cluster:
        assert verify.main([str(node.data)]) == 0
        snapshots = (
            decode_snapshot(path.read_bytes(), int(path.stem), path.name)
            for path in node.data.rglob("*.state")
        )
        assert {StateSnapshot.FromString(each).birth_id for each in snapshots} - {b""} == {assigned}
