"""The data directories and backups that a release wrote open whole, and accept writes."""

from __future__ import annotations

import json
from pathlib import Path

import pytest

import quorumlog
from quorumlog.client import Client
from quorumlog.proto.features import Feature
from tests.compat.previous import COMMITS, RELEASES, records
from tests.compat.previous.build import CHECKOUT, Build, released_build
from tests.support.nodes import StartCluster
from tests.support.releases import ARCHIVE_LEVEL, CLI, filled_node, programs_of, written
from tests.support.waiting import UNIT_S

each_release = pytest.mark.parametrize("commit", COMMITS)
each_ending = pytest.mark.parametrize("crash", [False, True], ids=["clean stop", "kill -9"])


def check(client: Client, release: Build) -> None:
    for program in programs_of(release):
        program.resume(client)
    records.fill(client, "more")
    records.resume(client, "more")


def check_backup(address: str, backups: Path) -> None:
    made = json.loads(CHECKOUT.python(*CLI, "backup", "create", str(backups), "-s", address, "-o", "json"))
    with quorumlog.open(f"backup:{backups}@{made['id']}") as log:  # the upgrade may give the cluster its id
        records.resume(log)


def check_copy(client: Client, address: str) -> None:
    CHECKOUT.python(*CLI, "copy", address, "records-lz4", "--as", "copied", "-s", address)
    client.list_topics(consistency="linearizable")
    original, copy = (
        {(each.partition, each.offset): each.value for each in client.consumer(topic, end="latest")}
        for topic in ("records-lz4", "copied")
    )
    assert copy == original


@pytest.mark.sample(2, reason="one of the endings for each release")
@each_ending
@each_release
def test_the_directory_of_a_node_opens(
    commit: str, crash: bool, start_cluster: StartCluster, tmp_path: Path
) -> None:
    release = released_build(commit)
    cluster = filled_node(release, start_cluster)
    cluster.kill_all() if crash else cluster.stop()

    cluster["n1"].environment.clear()
    cluster.start()
    cluster.wait_for_leader()
    with Client(cluster.bootstrap_servers) as client:
        check(client, release)
        if not crash:
            check_backup(cluster["n1"].client_address, tmp_path / "backups")
            assert client.upgrade() == CHECKOUT.level
            check_backup(cluster["n1"].client_address, tmp_path / "backups")
            check_copy(client, cluster["n1"].client_address)
    cluster.stop()
    CHECKOUT.python(*CLI, "verify", str(cluster["n1"].data))


@pytest.mark.sample(2, reason="one of the endings for each release")
@each_ending
@each_release
def test_an_embedded_log_opens(commit: str, crash: bool, tmp_path: Path) -> None:
    release, data = released_build(commit), tmp_path / "log"
    with written(release, str(data), data) as writer:
        writer.kill() if crash else writer.stdin.close()
        assert writer.wait(20 * UNIT_S) == (-9 if crash else 0)
    with quorumlog.open(data) as log:
        check(log, release)


@pytest.mark.slow
@pytest.mark.parametrize("commit", [each[:7] for each, level in RELEASES.items() if level >= ARCHIVE_LEVEL])
def test_a_backup_opens_and_restores(commit: str, start_cluster: StartCluster, tmp_path: Path) -> None:
    release, backups, restored = released_build(commit), str(tmp_path / "backups"), str(tmp_path / "restored")
    cluster = filled_node(release, start_cluster)
    made = release.python(*CLI, "backup", "create", backups, "-s", cluster["n1"].client_address, "-o", "json")
    cluster.stop()

    verified = CHECKOUT.python(*CLI, "backup", "verify", backups, "-o", "json")
    assert json.loads(verified)["id"] == json.loads(made)["id"]
    with quorumlog.open(f"backup:{backups}") as log:
        records.resume(log)
    CHECKOUT.python(*CLI, "restore", backups, "--to", restored)
    with quorumlog.open(restored) as log:
        check(log, release)
        assert Feature.PRODUCER_RANGES.is_in(log.status().feature_level)


LOST_GAP = """
import sys, time, quorumlog
from quorumlog.node.service.cleaner import cleaner
from quorumlog.raft.upkeep.retention import Retention
cleaner.PAUSE_S = 0.2
keeps_segment = sys.argv[2] == "kept"
if keeps_segment:  # as if the process stopped just before the deletion
    Retention._follow = lambda self: None
with quorumlog.open(sys.argv[1]) as log, log.producer() as producer:
    log.create_topic("orders")
    producer.send("orders", b"coffee")
    log.redact("orders", 0, 0)
    group = log._client._node._parts.raft_group
    while (
        group.machine.redactions.topics
        or any(each.files for each in list(group.machine.archives.topics.values()))
        or (group.log.bases[0] == 1 and not keeps_segment)
    ):
        time.sleep(0.1)
    producer.send("orders", b"tea")
"""


@pytest.mark.slow
@pytest.mark.parametrize("segment", ["kept", "deleted"])
def test_a_gap_that_35a39b7_has_lost_is_skipped_by_backups_and_reads(segment: str, tmp_path: Path) -> None:
    """That release dropped the archive file of a topic whose only record was redacted.

    It also ended the redaction up to a second before it deleted the segment with the record.
    """
    data, backups = str(tmp_path / "log"), str(tmp_path / "backups")
    released_build("35a39b7").python("-c", LOST_GAP, data, segment)
    CHECKOUT.python(*CLI, "backup", "create", backups, "--data", data)
    for source in (data, f"backup:{backups}"):
        with quorumlog.open(source) as log, log.consumer("orders", end="latest") as consumer:
            assert [(each.offset, each.value) for each in consumer] == [(1, b"tea")], source


@pytest.mark.parametrize("loss", ["record", "topic"])
def test_lost_data_is_noticed(loss: str, tmp_path: Path) -> None:
    with quorumlog.open(tmp_path / "log") as log:
        records.fill(log)
        records.resume(log)
        log.redact("records-lz4", 1, 7) if loss == "record" else log.delete_topic("records-lz4")
        with pytest.raises(AssertionError, match=r"records-"):
            records.resume(log)
