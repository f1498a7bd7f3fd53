"""Encryption at rest with real processes: rotation under load, backups, and a node without the key."""

from __future__ import annotations

from contextlib import suppress
from pathlib import Path

import grpc
import pytest

from quorumlog import open as open_log
from quorumlog.client import Client, InvalidRequest, QuorumlogError
from tests.support.cluster.backups import quorumlog
from tests.support.cluster.disks import alarms, content, flip, sealed_logs, verify
from tests.support.keys import NEW, OLD, files_with, id_of, write_keys
from tests.support.load import Load
from tests.support.nodes import StartCluster
from tests.support.waiting import eventually

SETTINGS = {"log.segment_bytes": "64KiB", "log.segment_entries": 50, "log.scrub_mb_per_s": 0}
SECRET = "top-secret"


def test_a_key_is_retired_under_load_and_backups_follow(start_cluster: StartCluster, tmp_path: Path) -> None:
    keys, backups = tmp_path / "keys", tmp_path / "backups"
    cluster = start_cluster(settings={**SETTINGS, "encryption.key_file": write_keys(keys, OLD)})
    servers = "--servers", ",".join(cluster.bootstrap_servers)
    with Client(cluster.bootstrap_servers) as client:
        client.create_topic("t")
        client.create_topic("quiet")  # a later backup would use its file again
        with client.producer() as producer:
            producer.send("quiet", SECRET.encode())
        with Load(SECRET, cluster.bootstrap_servers, "t") as load:
            load.wait_for_more(200)
            quorumlog("backup", "create", str(backups), *servers)
            new = quorumlog("key", "new", str(keys))["key_id"]
            eventually(lambda: all(new in node.key_ids for node in client.status().nodes), "all have it", 30)
            quorumlog("key", "use", new, "--rewrite", "--no-wait", *servers)
            leader = cluster.wait_for_leader()
            cluster[leader].kill()
            load.wait_for_more(200, units=60)
            promised = load.finish()
        cluster.start(leader)
        eventually(lambda: not quorumlog("key", "ls", *servers)["topics_to_rewrite"], "it is rewritten", 120)
        keys.write_text(keys.read_text().splitlines()[-1])
        eventually(lambda: all(node.key_ids == (new,) for node in client.status().nodes), "one is left", 30)
        with client.consumer("t", end="latest") as consumer:
            assert [record.value for record in consumer] == [each.value for each in promised]
    quorumlog("backup", "create", str(backups), *servers)
    restore = "restore", str(backups), "--topic", "quiet", "--as", "copy", *servers
    with pytest.raises(AssertionError, match=f"key {new} is missing: pass the key with --key-file"):
        quorumlog(*restore)
    assert quorumlog(*restore, "--key-file", str(keys))["records"] == 1
    with (
        open_log(f"backup:{backups}", settings={"encryption.key_file": str(keys)}) as fork,
        fork.consumer("t", end="latest") as consumer,
    ):
        assert [record.value for record in consumer] == [each.value for each in promised]
    assert SECRET.encode() in promised[0].value
    assert not files_with(tmp_path, SECRET.encode())


def test_a_node_without_the_key_hands_over_and_still_repairs(
    start_cluster: StartCluster, tmp_path: Path
) -> None:
    cluster = start_cluster(settings=SETTINGS, serving=False)
    for node in cluster:
        node.environment["QUORUMLOG_ENCRYPTION__KEY_FILE"] = write_keys(tmp_path / node.node_id, OLD)
    cluster.start()
    lacking = cluster.wait_for_leader()
    cluster.replica(lacking).create_topic("t")
    with Client(cluster[lacking].client_address) as client, client.producer() as producer:
        sent = [b"%d" % number for number in range(200)]
        for value in sent[:-1]:
            producer.send("t", value)
        write_keys(tmp_path / lacking, NEW)
        eventually(lambda: "KEY_MISSING" in (alarms(cluster, lacking) or ()), "the alarm is raised", 30)
        producer.send("t", sent[-1])
        with client.consumer("t", end="latest") as consumer:
            assert [record.value for record in consumer] == sent
        with pytest.raises(InvalidRequest, match="is missing on"):
            client.use_key(id_of(NEW))

    victim = eventually(lambda: sealed_logs(cluster, lacking), "a segment is sealed", 30)[-1]
    before = content(victim)
    flip(victim, len(before) - 3)
    assert verify(cluster)[0] == 1
    eventually(lambda: content(victim) == before, "it is repaired", 60)
    write_keys(tmp_path / lacking, OLD)
    eventually(lambda: "KEY_MISSING" not in cluster.replica(lacking).status().alarms, "the alarm ends", 30)
    eventually(lambda: verify(cluster)[0] == 0, "the replicas are equal", 60)
    assert cluster.replica(lacking).values("t") == sent
    cluster.stop()
    assert quorumlog("verify", str(cluster[lacking].data))["findings"] == []


def test_encryption_begins_when_every_member_has_the_first_key(
    start_cluster: StartCluster, tmp_path: Path
) -> None:
    cluster, keys = start_cluster(), write_keys(tmp_path / "keys", OLD)

    def restart_with_key(node_id: str) -> None:
        cluster[node_id].stop()
        cluster[node_id].environment["QUORUMLOG_ENCRYPTION__KEY_FILE"] = keys
        cluster.start(node_id)

    def leads(node_id: str) -> bool:
        with suppress(QuorumlogError):
            client.transfer_leadership(node_id)
        return cluster.wait_for_leader() == node_id

    with Client(cluster.bootstrap_servers) as client, client.producer() as producer:
        client.create_topic("t")
        producer.send("t", b"before")
        restart_with_key("n1")
        eventually(lambda: leads("n1"), "n1 leads", 30)
        producer.send("t", b"meanwhile")
        eventually(lambda: len(cluster.replica("n2").values("t")) == 2, "a node without the key reads it", 30)
        eventually(lambda: "KEY_NOT_SHARED" in (alarms(cluster, "n1") or ()), "the alarm is raised", 30)
        restart_with_key("n2")
        restart_with_key("n3")
        eventually(lambda: all(node.key_id for node in client.status().nodes), "all use the key", 30)
        producer.send("t", SECRET.encode())
        eventually(lambda: all(alarms(cluster, node.node_id) == [] for node in cluster), "the alarm ends", 30)
    assert not files_with(tmp_path, SECRET.encode())


def test_a_new_cluster_refuses_records_until_every_member_has_the_key(
    start_cluster: StartCluster, tmp_path: Path
) -> None:
    cluster = start_cluster(serving=False)
    for node in cluster:
        own = OLD if node.node_id == "n1" else NEW
        node.environment["QUORUMLOG_ENCRYPTION__KEY_FILE"] = write_keys(tmp_path / node.node_id, own)
    cluster.start()
    leader = cluster.wait_for_leader()
    cluster.replica(leader).create_topic("t")
    eventually(lambda: "KEY_NOT_SHARED" in (alarms(cluster, leader) or ()), "the alarm is raised", 30)
    with pytest.raises(grpc.RpcError, match="is missing on"):
        cluster.replica(leader).produce("t", [SECRET.encode()])

    for node in cluster:
        write_keys(tmp_path / node.node_id, OLD, NEW)
    with Client(cluster.bootstrap_servers) as client, client.producer() as producer:
        eventually(lambda: all(node.key_id for node in client.status().nodes), "all use the key", 30)
        cluster[leader].kill()  # the next leader needs no answer from it
        assert producer.send("t", SECRET.encode()).offset == 0
    assert not files_with(tmp_path, SECRET.encode())
