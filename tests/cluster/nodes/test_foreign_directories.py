"""A directory of another history is refused and keeps its records, however little it can prove."""

from __future__ import annotations

import shutil
from contextlib import suppress
from pathlib import Path

import pytest

import quorumlog
from quorumlog.client import Client, QuorumlogError
from quorumlog.raft.member_changes import MemberChanges
from tests.support.cluster.backups import quorumlog as run
from tests.support.nodes import NodeCluster, NodeProcess, StartCluster
from tests.support.waiting import eventually

RECORD = b"only in this directory"


def holds_the_record(node: NodeProcess) -> bool:
    return any(RECORD in path.read_bytes() for path in node.data.rglob("*.log"))


def test_a_directory_without_a_list_of_members_is_not_added(
    start_cluster: StartCluster, monkeypatch: pytest.MonkeyPatch
) -> None:
    cluster = start_cluster(1)
    for _ in range(2):  # a higher term than the other directory's
        cluster["n1"].stop()
        cluster.start()
    other = cluster.another("n2")
    monkeypatch.setattr(MemberChanges, "advance", lambda _: None)  # as if it ended before its first heartbeat
    with quorumlog.open(other.data, node_id="n2", cluster="test") as log, log.producer() as producer:
        log.create_topic("t")
        producer.send("t", RECORD)
    cluster.start("n2")
    with Client(cluster["n1"].client_address) as client, pytest.raises(QuorumlogError):
        client.add_member("n2", other.peer_address, timeout_ms=2_000)
    eventually(lambda: "with an empty data directory" in cluster["n1"].log_text(), "the remedy is named")
    assert holds_the_record(other)


def test_a_restored_cluster_refuses_a_member_that_was_not_restored(
    cluster: NodeCluster, tmp_path: Path
) -> None:
    backups, forgotten = str(tmp_path / "backups"), cluster["n3"]
    with Client(cluster.bootstrap_servers) as client, client.producer() as producer:
        client.create_topic("t")
        run("backup", "create", backups, "--servers", cluster.bootstrap_servers[0])
        cluster.wait_until_applied(producer.send("t", RECORD).token.indexes()[0])
    cluster.kill_all()
    for name in ("n1", "n2"):
        shutil.rmtree(cluster[name].data)
        run("restore", backups, "--to", str(cluster[name].data), "--node-id", name)
    cluster.start("n1", "n2")
    cluster.wait_for_leader()
    cluster.start("n3")
    eventually(lambda: "restored from another backup" in forgotten.log_text(), "n3 has no session")
    assert holds_the_record(forgotten)


def test_a_node_without_a_birth_id_is_added_only_with_an_empty_directory(start_cluster: StartCluster) -> None:
    """The node has no quorum in its own cluster, so it cannot apply its log and sends no birth id."""
    foreign = start_cluster(2)
    with Client(foreign.bootstrap_servers) as client, client.producer() as producer:
        client.create_topic("t")
        producer.send("t", RECORD)
    foreign.kill_all()

    cluster = start_cluster(1)
    with Client(cluster.bootstrap_servers) as client:
        client.create_topic("ours")
    for _ in range(2):  # a higher term than the other directory's
        cluster.stop()
        cluster.start()
        cluster.wait_for_leader()
    other = cluster.another("n2")
    foreign["n2"].data.rename(other.data)
    cluster.start("n2")
    with Client(cluster["n1"].client_address) as client:

        def is_refused() -> bool:
            with suppress(QuorumlogError):
                client.add_member("n2", other.peer_address, timeout_ms=2_000)
            assert holds_the_record(other)
            return "with an empty data directory" in cluster["n1"].log_text()

        eventually(is_refused, "the remedy is named")

        other.kill()
        other.wipe()
        cluster.start("n2")
        eventually(lambda: "with n2 opened" in cluster["n1"].log_text(), "the leader accepts it")
        client.add_member("n2", other.peer_address)
