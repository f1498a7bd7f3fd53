"""The directories and backups that the releases have written open whole, verify, and accept writes."""

from __future__ import annotations

import json
from pathlib import Path

import pytest

import quorumlog
from quorumlog.client import Client
from quorumlog.command.main import main
from quorumlog.proto.features import Feature
from tests.compat.golden import HERE, level_of, unpack, unpack_cluster, versions_with
from tests.compat.golden.make_release import FIXTURES
from tests.compat.previous import records, shop
from tests.support.keys import files_with
from tests.support.nodes import StartCluster
from tests.support.waiting import eventually


def each_fixture(*names: str) -> pytest.MarkDecorator:
    fixtures = [f"{version}/{name}" for name in names for version in versions_with(name)]
    return pytest.mark.parametrize("fixture", fixtures)


def run(*arguments: object) -> None:
    assert main(list(map(str, arguments))) == 0


def values(client: Client, topic: str) -> dict[int, bytes | None]:
    with client.consumer(topic, end="latest") as consumer:
        return {record.offset: record.value for record in consumer}


def check(client: Client, fixture: str, unpacked: Path) -> None:
    records.resume(client)
    if Feature.GROUPS.is_in(level_of(fixture)):
        shop.resume(client, is_due=True)
    if fixture.endswith("crashed"):
        acknowledged = json.loads((unpacked / "acknowledged.json").read_text())
        stored = values(client, "load")
        assert stored == {number: b"%d" % number for number in range(len(stored))}
        assert {offset: stored[int(offset)].decode() for offset in acknowledged} == acknowledged
    records.fill(client, "more")
    records.resume(client, "more")


def test_every_released_feature_level_has_its_fixtures() -> None:
    stored = {f"{file.parent.name}/{file.name.removesuffix('.tar.gz')}" for file in HERE.glob("*/*.tar.gz")}
    assert stored == set(FIXTURES), "run python -m tests.compat.golden.make_release"


@pytest.mark.slow
@each_fixture("node", "crashed", "cluster", "grown")
def test_nodes_start_on_their_directories(fixture: str, start_cluster: StartCluster, tmp_path: Path) -> None:
    for data in unpack(fixture, tmp_path / "untouched").glob("n?"):
        run("verify", data)
    cluster = unpack_cluster(fixture, tmp_path, start_cluster)
    cluster.start()
    cluster.wait_for_leader()
    with Client(cluster.bootstrap_servers) as client:
        check(client, fixture, tmp_path)
        assert client.compare_replicas().equal
    cluster.stop()
    for node in cluster:
        run("verify", node.data)


@pytest.mark.slow
@each_fixture("embedded", "embedded-crashed")
def test_an_embedded_log_opens(fixture: str, tmp_path: Path) -> None:
    data = unpack(fixture, tmp_path) / "data"
    run("verify", data)
    with quorumlog.open(data) as log:
        check(log, fixture, tmp_path)
    run("verify", data)


@pytest.mark.slow
@each_fixture("encrypted")
def test_an_encrypted_log_opens_with_its_key(fixture: str, tmp_path: Path) -> None:
    data = unpack(fixture, tmp_path) / "data"
    assert files_with(data, b"table 4") == []
    run("verify", data)
    with quorumlog.open(data, settings={"encryption.key_file": str(tmp_path / "keys")}) as log:
        shop.resume(log, is_due=True)
    assert files_with(data, b"table 4") == []


@each_fixture("key-guards")
def test_a_replay_decides_each_key_guard_as_its_release_did(fixture: str, tmp_path: Path) -> None:
    data = unpack(fixture, tmp_path) / "data"
    assert files_with(data, b"refused")
    assert not list(data.rglob("*.state"))
    with quorumlog.open(data) as log:
        log.append("stock", b"7", key=b"tea")
        assert values(log, "stock") == {0: b"10", 1: b"10", 2: b"9", 3: b"8", 4: b"7"}
    run("verify", data)


@pytest.mark.slow
@each_fixture("backup")
def test_a_backup_opens_and_restores(fixture: str, tmp_path: Path) -> None:
    backups, restored = unpack(fixture, tmp_path) / "backups", tmp_path / "restored"
    run("backup", "verify", backups)
    with quorumlog.open(f"backup:{backups}") as log:
        records.resume(log)
    run("restore", backups, "--to", restored)
    run("verify", restored)
    with quorumlog.open(restored) as log:
        check(log, fixture, tmp_path)
        assert Feature.PRODUCER_RANGES.is_in(log.status().feature_level)
    run("verify", restored)


@pytest.mark.slow
@each_fixture("node")
def test_a_stopped_directory_is_backed_up_at_its_own_level(fixture: str, tmp_path: Path) -> None:
    backups, restored = tmp_path / "backups", tmp_path / "restored"
    run("backup", "create", backups, "--data", unpack(fixture, tmp_path) / "n1")
    run("backup", "verify", backups)
    run("restore", backups, "--to", restored)
    with quorumlog.open(restored) as log:
        check(log, fixture, tmp_path)


@pytest.mark.slow
@each_fixture("node")
def test_an_upgraded_node_is_backed_up_and_copied(
    fixture: str, start_cluster: StartCluster, tmp_path: Path
) -> None:
    cluster = unpack_cluster(fixture, tmp_path, start_cluster)
    cluster.start()
    address = cluster[cluster.wait_for_leader()].client_address
    run("cluster", "upgrade", "-s", address)
    run("backup", "create", tmp_path / "backups", "-s", address)
    run("copy", address, "records-lz4", "--as", "copied", "-s", address)
    with quorumlog.open(f"backup:{tmp_path / 'backups'}") as log:
        records.resume(log)
    with Client(address) as client:
        client.list_topics(consistency="linearizable")
        original, copy = (
            {(each.partition, each.offset): each.value for each in client.consumer(topic, end="latest")}
            for topic in ("records-lz4", "copied")
        )
    assert copy == original


@pytest.mark.slow
def test_an_upgrade_keeps_the_meaning_of_the_size_limit(start_cluster: StartCluster, tmp_path: Path) -> None:
    cluster = unpack_cluster("0.2.0/size-limit", tmp_path, start_cluster)
    cluster.start()
    cluster.wait_for_leader()
    with Client(cluster.bootstrap_servers) as client:
        eventually(lambda: main(["cluster", "upgrade", "-s", cluster["n1"].client_address]) == 0, "it rises")
        client.create_topic("erased")
        client.append("erased", b"value")
        client.redact("erased", 0, 0)
        eventually(lambda: client.describe_topic("events").archived, "the cleaner has acted", 90)
        assert values(client, "events") == {number: b"%d" % number for number in range(200)}
    cluster.stop()
    for node in cluster:
        run("verify", node.data)


def test_topics_whose_names_were_reserved_later_stay_ordinary(tmp_path: Path) -> None:
    data = unpack("0.1.0/reserved-names", tmp_path) / "data"
    with quorumlog.open(data) as log:
        log.upgrade()
        for name in ("_audit", "_later.7"):
            log.append(name, b"new")
            assert values(log, name) == {0: b"old", 1: b"new"}
            log.delete_topic(name)
    run("verify", data)


@each_fixture("lost-gap", "lost-gap-with-segment")
def test_a_lost_gap_is_skipped_by_backups_and_reads(fixture: str, tmp_path: Path) -> None:
    data, backups = unpack(fixture, tmp_path) / "data", tmp_path / "backups"
    run("backup", "create", backups, "--data", data)
    for source in (data, f"backup:{backups}"):
        with quorumlog.open(source) as log:
            assert values(log, "orders") == {1: b"tea"}, source


@pytest.mark.parametrize("loss", ["record", "topic"])
def test_lost_data_is_noticed(loss: str, tmp_path: Path) -> None:
    with quorumlog.open(tmp_path / "log") as log:
        records.fill(log)
        records.resume(log)
        log.redact("records-lz4", 1, 7) if loss == "record" else log.delete_topic("records-lz4")
        with pytest.raises(AssertionError, match=r"records-"):
            records.resume(log)
