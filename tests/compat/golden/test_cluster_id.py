"""The snapshots of the first release have no cluster id. An upgrade gives all members the same one."""

from __future__ import annotations

from contextlib import closing
from pathlib import Path

import pytest

from quorumlog.client import Client
from quorumlog.node import verify
from quorumlog.node.accept_directory import cluster_id_of
from quorumlog.proto.birth_id import birth_id_of
from quorumlog.proto.entry_pb2 import StateSnapshot
from quorumlog.proto.service_pb2 import StatusRequest
from quorumlog.storage.format import KIND_MEMBERSHIP
from quorumlog.storage.format.snapshot import decode_snapshot
from quorumlog.storage.log import Log, LogIdentity
from tests.compat.golden import unpack_cluster
from tests.compat.previous import records
from tests.compat.previous.build import CHECKOUT
from tests.support.nodes import NodeCluster, NodeProcess, StartCluster
from tests.support.releases import upgrade
from tests.support.waiting import UNIT_S, eventually

pytestmark = pytest.mark.slow


def id_at(cluster: NodeCluster, name: str) -> bytes:
    return cluster.replica(name).cluster.Status(StatusRequest(local=True), timeout=20 * UNIT_S).cluster_id


def stored_ids(node: NodeProcess) -> set[bytes]:
    files = node.data.rglob("*.state")
    snapshots = (decode_snapshot(path.read_bytes(), int(path.stem), path.name) for path in files)
    return {StateSnapshot.FromString(each).birth_id for each in snapshots} - {b""}


def memberships(node: NodeProcess) -> list[bytes]:
    log = Log.open(node.data / "group-0", LogIdentity(cluster_id_of("test"), 0))
    with closing(log):
        frames = map(log.read, range(1, log.last_index + 1))
        return [bytes(frame.payload()) for frame in frames if frame.kind == KIND_MEMBERSHIP]


def join(cluster: NodeCluster, client: Client) -> None:
    node = cluster.another("n2")
    cluster.start("n2")
    client.add_member("n2", node.peer_address)


@pytest.mark.parametrize(
    "fixture",
    ["0.1.0/node", "0.8.0/id-at-follower", "0.8.0/without-id"],
    ids=["from the log", "from a follower", "a new one"],
)
def test_all_members_get_the_same_id(fixture: str, start_cluster: StartCluster, tmp_path: Path) -> None:
    cluster = unpack_cluster(fixture, tmp_path, start_cluster, {"log.segment_entries": 8})
    assert stored_ids(cluster["n1"]) == set()
    derived = set().union(*map(stored_ids, cluster))
    assert len(derived) == len(cluster.nodes) - 1
    cluster.start()
    with Client(cluster.bootstrap_servers) as client:
        eventually(lambda: upgrade(client) == CHECKOUT.level, "the level rises")
        assigned = eventually(lambda: id_at(cluster, "n1"), "n1 has the id")
        assert derived <= {assigned}
        if not derived:
            join(cluster, client)
        records.fill(client, "later")
        assert client.compare_replicas().equal
    cluster.stop()
    for node in cluster:
        assert verify.main([str(node.data)]) == 0
        assert stored_ids(node) == {assigned}


def test_the_id_is_the_one_that_a_replay_of_the_log_gives(
    start_cluster: StartCluster, tmp_path: Path
) -> None:
    cluster = unpack_cluster("0.1.0/grown", tmp_path, start_cluster)
    first, *_, last = memberships(cluster["n1"])
    assert first != last
    cluster.start()
    for name in cluster.nodes:
        assert eventually(lambda name=name: id_at(cluster, name), "it has the id") == birth_id_of(b"", first)
