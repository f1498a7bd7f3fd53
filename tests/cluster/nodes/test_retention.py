"""Retention among real processes: a node that lacks dropped entries comes back."""

from __future__ import annotations

from collections.abc import Sequence
from pathlib import Path

import grpc
import pytest

from quorumlog.raft.base.errors import EXIT_DAMAGED
from tests.support.cluster.disks import check_logs_are_equal
from tests.support.load import Acknowledged, Load
from tests.support.nodes import NodeCluster, StartCluster
from tests.support.waiting import eventually

TOPIC = "events"
# So little that segments go while a test looks on.
SETTINGS = {"log.segment_bytes": "64KiB", "log.segment_entries": 100, "log.retention_bytes": "64KiB"}


def test_a_node_that_was_stopped_while_retention_dropped_what_it_lacks(start_cluster: StartCluster) -> None:
    cluster = start_cluster(settings=SETTINGS)
    cluster.replica("n1").create_topic(TOPIC)
    away, other = cluster.followers()
    with Load("load", cluster.bootstrap_servers, TOPIC) as load:
        load.wait_for_more(200)
        last = log_range(cluster, away)[1]
        cluster[away].kill()
        eventually(lambda: log_range(cluster, other)[0] > last + 1, "what it lacks is gone", 60)
        cluster.start(away)
        load.wait_for_more(500, units=60)
        again = cluster.followers()[0]
        cluster[again].stop()  # and once more, with a clean stop of a follower
        last = log_range(cluster, cluster.wait_for_leader())[1]
        eventually(
            lambda: log_range(cluster, cluster.wait_for_leader())[0] > last + 1, "that is gone too", 60
        )
        cluster.start(again)
        load.wait_for_more(300, units=60)
        promised = load.finish()
    eventually(lambda: "installed the snapshot" in cluster[away].log_text(), "it took a state", 60)
    for node in cluster:
        check_from_the_start(cluster, node.node_id, promised)
    check_files_are_equal(cluster)


def test_retention_goes_on_while_nodes_die(start_cluster: StartCluster) -> None:
    """SIGKILL at any moment of rolls, seals, drops and installs."""
    cluster = start_cluster(settings=SETTINGS)
    cluster.replica("n1").create_topic(TOPIC)
    with Load("load", cluster.bootstrap_servers, TOPIC) as load:
        for _ in range(2):
            for name in ("n1", "n2", "n3"):
                load.wait_for_more(300, units=60)
                cluster[name].kill()
                load.wait_for_more(300, units=60)
                cluster.start(name)
        promised = load.finish()
    cluster.wait_for_leader()
    for node in cluster:
        check_from_the_start(cluster, node.node_id, promised)
    assert log_range(cluster, "n1")[0] > 1
    check_files_are_equal(cluster)


def test_a_node_that_lost_its_states_gets_one_from_a_peer(start_cluster: StartCluster) -> None:
    """Until then no read there says that a topic is unknown."""
    cluster = start_cluster(settings=SETTINGS)
    cluster.replica("n1").create_topic(TOPIC)
    with Load("load", cluster.bootstrap_servers, TOPIC) as load:
        eventually(lambda: min(log_range(cluster, node.node_id)[0] for node in cluster) > 1, "all drop", 60)
        promised = load.finish()
    cluster.kill_all()
    for path in (cluster["n1"].data / "group-0" / "log").glob("*.state"):
        path.unlink()
    cluster.start("n1")
    status = eventually(lambda: cluster.status("n1"), "n1 answers")
    assert "this node's snapshots are lost" in status.not_voting
    with pytest.raises(grpc.RpcError) as refused:
        cluster.replica("n1").read_all(TOPIC, 0)
    assert refused.value.code() is grpc.StatusCode.UNAVAILABLE, refused.value
    cluster.start("n2")  # with n1 a majority: one peer is enough
    eventually(lambda: "recovered a snapshot" in cluster["n1"].log_text(), "it got a state", 60)
    cluster.wait_for_leader()
    cluster.start("n3")
    for node in cluster:
        check_from_the_start(cluster, node.node_id, promised)
    check_files_are_equal(cluster)


def test_a_cluster_of_one_that_lost_its_states_says_which_file_to_put_back(
    start_cluster: StartCluster,
) -> None:
    cluster = start_cluster(1, SETTINGS)
    node = cluster["n1"]
    cluster.replica("n1").create_topic(TOPIC)
    with Load("load", cluster.bootstrap_servers, TOPIC) as load:
        eventually(lambda: log_range(cluster, "n1")[0] > 1, "it drops", 60)
        promised = load.finish()
    node.stop()
    states = {path: path.read_bytes() for path in (node.data / "group-0" / "log").glob("*.state")}
    for path in states:
        path.unlink()
    node.start()
    assert node.wait_for_exit() == EXIT_DAMAGED
    named = min(states)  # that of the first segment
    assert f"If a backup of this directory has {named.name}, restore that one file" in node.log_text()
    named.write_bytes(states[named])
    cluster.start("n1")
    cluster.wait_for_leader()
    check_from_the_start(cluster, "n1", promised)


def log_range(cluster: NodeCluster, name: str) -> tuple[int, int]:
    """First and last raft index that the node keeps."""
    status = eventually(lambda: cluster.status(name), f"{name} answers")
    return status.log_start, status.log_end


def check_from_the_start(cluster: NodeCluster, name: str, promised: Sequence[Acknowledged]) -> None:
    """Everything that was acknowledged and is not gone is there, once, in order."""
    replica = cluster.replica(name)
    cluster.wait_until_applied(max(one.raft_index for one in promised), [name], units=60)
    earliest, records = replica.read_retained(TOPIC)
    assert earliest > 0
    found = {record.offset: record.value for record in records}
    assert list(found) == list(range(earliest, earliest + len(records)))
    assert len(set(found.values())) == len(found)
    kept = [one for one in promised if one.offset >= earliest]
    assert len(kept) > 50
    for one in kept:
        assert found.get(one.offset) == one.value, one


def check_files_are_equal(cluster: NodeCluster) -> None:
    """I7: kill the nodes when all keep the same entries; logs, views and states have the same bytes."""

    def ranges() -> set[tuple[int, int]]:
        return {log_range(cluster, node.node_id) for node in cluster}

    eventually(lambda: len(ranges()) == 1, "all keep the same entries", 60)
    check_logs_are_equal(cluster)
    first, *others = [_views_and_states(node.data) for node in cluster]
    for files in others:
        for name in files.keys() & first.keys():  # the newest may be on its way
            assert files[name] == first[name], f"{name} differs between nodes"


def _views_and_states(data: Path) -> dict[str, bytes]:
    paths = (data / "group-0" / "log").iterdir()
    return {path.name: path.read_bytes() for path in paths if path.suffix in (".view", ".state")}
