"""Drills with real processes: a restore after the loss of all disks, a reset after the loss of a majority."""

from __future__ import annotations

from collections.abc import Sequence
from dataclasses import replace
from pathlib import Path

import grpc
import pytest

from quorumlog.backup.cluster_reader import ClusterReader
from quorumlog.backup.maker import BackupMaker
from quorumlog.backup.target import DirectoryTarget
from quorumlog.client import AsyncClient, Client, QuorumlogError, TopicPartition
from quorumlog.client.grpc.statuses import from_rpc
from quorumlog.proto import protocol, service_pb2
from tests.explore.chaos.checker import Verdict, check
from tests.explore.chaos.history import Held, History, Outcome, Write, parse_value, runs_of
from tests.support.backups import content, fill, silent
from tests.support.backups import restored as restored_content
from tests.support.cluster.backups import quorumlog, run
from tests.support.load import Load, check_replica
from tests.support.nodes import NodeCluster, StartCluster
from tests.support.replica import connected
from tests.support.waiting import eventually

TOPIC = "events"
SETTINGS = {"log.segment_bytes": "64KiB", "log.segment_entries": 100}


def judged(cluster: NodeCluster, loads: Sequence[Load], raft_index: int) -> Verdict:
    """Does each node hold exactly the writes up to that entry? Later ones must not be there."""
    history = History()
    for partition, load in enumerate(loads):
        for each in load.acknowledged:
            outcome = Outcome.OK if each.raft_index <= raft_index else Outcome.FAIL
            _, number = parse_value(each.value)
            history.add(Write(load.name, TOPIC, partition, number, 1, 0.0, 0.0, outcome, each.offset))
        for node in cluster:
            records = cluster.replica(node.node_id).read_all(TOPIC, partition)
            runs = runs_of((each.offset, each.value) for each in records)
            history.add(Held(node.node_id, TOPIC, partition, 0, runs))
    return check(history)


def test_a_new_cluster_has_the_log_as_of_one_entry(start_cluster: StartCluster, tmp_path: Path) -> None:
    cluster = start_cluster(settings=SETTINGS)
    servers, backups = cluster.bootstrap_servers, str(tmp_path / "backups")
    with Client(servers) as client:
        topic = client.create_topic(TOPIC, 2, retention="7d")
    with Load("one", servers, TOPIC, 0) as one, Load("two", servers, TOPIC, 1) as two:
        one.wait_for_more(300)
        quorumlog("backup", backups, "--servers", ",".join(servers))
        two.wait_for_more(300)
        with Client(servers) as client:
            client.commit_offsets("billing", {TopicPartition(TOPIC, 0): 17})
        acknowledged = one.acknowledged[-1]
        made = quorumlog("backup", "create", backups, "--servers", ",".join(servers))
        one.wait_for_more(100)
        promised = one.finish()
        two.finish()
    assert made["raft_index"] >= acknowledged.raft_index
    assert len(quorumlog("backup", "ls", backups)) == 2
    assert quorumlog("backup", "verify", backups)["id"] == made["id"]
    print(f"backed up under load: {made['topics'][0]['records']} records, as of entry {made['raft_index']}")

    cluster.kill_all()
    for node in cluster:
        node.wipe()
        quorumlog("restore", backups, "--to", str(node.data), "--node-id", node.node_id)
    cluster.start()
    cluster.wait_for_leader()
    print("wiped and restored all three nodes")

    verdict = eventually(lambda: judged(cluster, (one, two), made["raft_index"]), "all nodes serve", 30)
    assert verdict.good, verdict
    assert judged(cluster, (one, two), acknowledged.raft_index - 1).count("phantom"), "the checker can object"
    with Client(servers) as client:
        restored = client.describe_topic(TOPIC)
        assert replace(restored, partitions=topic.partitions, archived=None) == topic
        with client.consumer(TOPIC, group="billing") as consumer:
            assert next(record.offset for record in consumer if record.partition == 0) == 17
    print("each node has the log up to that entry and no more; settings and the group's offset are back")

    with Load("more", servers, TOPIC) as load:
        load.wait_for_more(200)
        cluster[cluster.wait_for_leader()].kill()
        load.wait_for_more(200, units=60)
        assert load.finish()[0].offset == sum(each.raft_index <= made["raft_index"] for each in promised)


def test_one_node_begins_again_when_the_others_are_lost(start_cluster: StartCluster) -> None:
    cluster = start_cluster(settings=SETTINGS)
    survivor, second = cluster["n1"], cluster["n2"]
    cluster.replica("n1").create_topic(TOPIC)
    with Load("load", cluster.bootstrap_servers, TOPIC) as load:
        load.wait_for_more(300)
        promised = load.finish()
    check_replica(cluster.replica("n1"), TOPIC, promised)
    new = survivor.data.with_name("new")
    reset = "cluster", "reset", str(survivor.data), "--to", str(new)
    assert "the directory is in use" in run(*reset, "--yes").stderr
    cluster.kill_all()
    second.wipe()

    unconfirmed = run(*reset)
    assert unconfirmed.returncode == 2
    assert f"{TOPIC} ends at {len(promised)}\n" in unconfirmed.stderr
    assert not list(new.parent.glob("new*"))
    assert quorumlog(*reset, "--yes")["ends"] == {TOPIC: [len(promised)]}
    assert list(new.parent.glob("new*")) == [new]
    assert "is not empty" in run(*reset, "--yes").stderr

    survivor.wipe()
    new.rename(survivor.data)
    peers = [f"{node.node_id}={node.peer_address}" for node in (survivor, second)]
    survivor.configure({"cluster": "test", "peers": peers[:1]})
    second.configure({"cluster": "test", "peers": peers})
    cluster.start("n1", "n2", "n3")  # n3 turns up again, with the old cluster's log: it must do no harm
    with Client(survivor.client_address) as client:
        members = client.add_member("n2", second.peer_address)
    assert [each.node_id for each in members] == ["n1", "n2"]
    with Load("more", [survivor.client_address], TOPIC) as load:
        load.wait_for_more(50)
        more = load.finish()
    for name in ("n1", "n2"):
        check_replica(cluster.replica(name), TOPIC, [*promised, *more])
    print(f"\nreset to one node and added another: both have all {len(promised)} records, and take new ones")


def test_a_directory_from_before_a_reset_is_refused_and_keeps_its_records(cluster: NodeCluster) -> None:
    """It has no snapshot, so after a start only its log says which cluster it is of."""
    survivor, old = cluster["n1"], cluster["n2"]
    with Client(cluster.bootstrap_servers) as client, client.producer() as producer:
        client.create_topic(TOPIC)
        eventually(lambda: all(member.directory_id for member in client.members()), "names are bound")
        cluster.wait_until_applied(producer.send(TOPIC, b"everywhere").token.indexes()[0])
        survivor.kill()
        producer.send(TOPIC, b"not at the survivor")
    cluster.kill_all()
    new = survivor.data.with_name("new")
    quorumlog("cluster", "reset", str(survivor.data), "--to", str(new), "--yes")
    survivor.data = new
    survivor.configure({"cluster": "test", "peers": [f"n1={survivor.peer_address}"]})
    cluster.start("n1", "n2")
    with Client(survivor.client_address) as client, pytest.raises(QuorumlogError):
        client.add_member("n2", old.peer_address, timeout_ms=2_000)
    eventually(lambda: "with an empty data directory" in survivor.log_text(), "the remedy is named")
    assert any(b"not at the survivor" in path.read_bytes() for path in old.data.rglob("*.log"))


def test_nodes_that_are_restored_from_different_backups_refuse_each_other(
    start_cluster: StartCluster, tmp_path: Path
) -> None:
    original, backups = start_cluster(1), str(tmp_path / "backups")
    cluster = start_cluster(serving=False)
    with Client(original.bootstrap_servers) as client, client.producer() as producer:
        client.create_topic(TOPIC)
        for names in (("n1", "n2"), ("n3",)):
            producer.send(TOPIC, b"old")
            quorumlog("backup", "create", backups, "--servers", original.bootstrap_servers[0])
            for name in names:
                restored = run("restore", backups, "--to", str(cluster[name].data), "--node-id", name)
                assert f"--node-id {name} --cluster " in restored.stderr  # the suggested `serve` command
    cluster.start("n1", "n2")
    with Client(cluster.bootstrap_servers[:2]) as client, client.producer() as producer:
        assert producer.send(TOPIC, b"new").offset == 1
        cluster.start("n3")
        eventually(lambda: "restored from another backup" in cluster["n3"].log_text(), "n3 has no session")
        assert not client.check_stop("n2").safe
        eventually(lambda: "refuses this node" in cluster["n3"].log_text(), "n3 knows that it is refused")
    with connected(cluster["n3"].client_address) as foreign, pytest.raises(grpc.RpcError) as refused:
        foreign.values(TOPIC)
    assert refused.value.code() is grpc.StatusCode.UNAVAILABLE


@pytest.mark.parametrize("is_restored", [True, False])
def test_a_node_that_does_not_know_its_cluster_yet_matches_no_client(start_cluster, tmp_path, is_restored):
    original, backups = start_cluster(1), str(tmp_path / "backups")
    with Client(original.bootstrap_servers) as client:
        client.create_topic(TOPIC)
        producer = client.producer()
        eventually(lambda: producer.send(TOPIC, b"old").token.birth_id, "the cluster has its id")
        token = producer.send(TOPIC, b"old").token
    cluster = start_cluster(serving=False)
    if is_restored:
        quorumlog("backup", "create", backups, "--servers", original.bootstrap_servers[0])
        quorumlog("restore", backups, "--to", str(cluster["n1"].data), "--node-id", "n1")
    cluster.start("n1")  # alone, so no election gives it an id
    committed = service_pb2.CONSISTENCY_COMMITTED
    calls = [
        (
            service_pb2.FetchRequest(topic=TOPIC, consistency=committed),
            [(protocol.CLUSTER_ID, token.birth_id)],
        ),
        (service_pb2.FetchRequest(topic=TOPIC, consistency=committed, after=[token]), []),
    ]
    with connected(cluster["n1"].client_address) as node:
        for request, metadata in calls:
            with pytest.raises(grpc.RpcError) as refused:
                node.log.Fetch(request, metadata=metadata, timeout=10)
            # A final error would let one wrongly restored node fail the clients of a healthy majority.
            assert from_rpc(refused.value, "").code == "NOT_CAUGHT_UP"


async def test_a_backup_survives_a_failover(cluster: NodeCluster, tmp_path: Path) -> None:
    class Interrupted(ClusterReader):
        reads = 0

        async def _read_state(self) -> bytes:
            self.reads += 1
            if self.reads == 2:  # the check after the copy
                cluster[cluster.wait_for_leader()].kill()
            return await super()._read_state()

    target = DirectoryTarget(tmp_path / "backups")
    async with AsyncClient(cluster.bootstrap_servers) as client:
        await fill(client, TOPIC, 10)
        backup = await BackupMaker(Interrupted(client), target, 0, silent).make()
        assert await restored_content(target, backup) == await content(client)
