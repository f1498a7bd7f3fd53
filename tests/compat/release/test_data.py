"""The data directories and backups that a release wrote open whole, and accept writes."""

from __future__ import annotations

import json
from collections.abc import Iterator
from contextlib import contextmanager
from dataclasses import replace
from pathlib import Path
from subprocess import Popen
from types import ModuleType

import pytest

import quorumlog
from quorumlog.client import Client
from tests.compat.previous import COMMITS, RELEASES, records, shop
from tests.compat.previous.build import CHECKOUT, Build, released_build
from tests.conftest import StartCluster
from tests.support.nodes import NodeCluster
from tests.support.waiting import UNIT_S, eventually

SETTINGS = {"log.segment_entries": 8}  # so there are sealed segments and snapshots
ARCHIVE_LEVEL = 2  # has consumer groups, queues, compaction, archive files and backups

WRITER = """
import json, runpy, sys, quorumlog, quorumlog.client
target, settings, *programs = sys.argv[1:]
if target.startswith("/"):
    opened = quorumlog.open(target, settings=json.loads(settings))
else:
    opened = quorumlog.client.Client(target, connect_timeout_ms=60_000)
with opened as client:
    for program in programs:
        runpy.run_path(program)["fill"](client)
    print("written")
    sys.stdin.read()
"""
CLI = ("-m", "quorumlog.command.main")

each_release = pytest.mark.parametrize("commit", COMMITS)
each_ending = pytest.mark.parametrize("crash", [False, True], ids=["clean stop", "kill -9"])


def programs_of(release: Build) -> list[ModuleType]:
    return [records, shop] if release.level >= ARCHIVE_LEVEL else [records]


@contextmanager
def written(
    release: Build, target: str, data: Path, settings: dict[str, str] | None = None
) -> Iterator[Popen[str]]:
    """Fill a node, or an embedded log. The writer keeps it open until its stdin is closed."""
    programs = [each.__file__ for each in programs_of(release)]
    with release.running("-c", WRITER, target, json.dumps(SETTINGS | (settings or {})), *programs) as writer:
        assert writer.stdout.readline() == "written\n"
        if release.level >= ARCHIVE_LEVEL:
            eventually(lambda: list(data.rglob("*.data")), "there is an archive file", 90)
        eventually(lambda: list(data.rglob("*.state")), "there is a snapshot")
        assert len(list(data.rglob("*.log"))) > 1
        yield writer


def filled_node(release: Build, start_cluster: StartCluster) -> NodeCluster:
    cluster = start_cluster(1, serving=False)
    (node,) = cluster
    node.addresses = replace(node.addresses, wire="")  # the first release has no such port
    node.configure({"cluster": "test", "peers": [f"n1={node.peer_address}"], **SETTINGS})
    node.environment.update(release.environment)
    cluster.start()
    with written(release, node.client_address, node.data):
        return cluster


def check(client: Client, release: Build) -> None:
    for program in programs_of(release):
        program.resume(client)
    records.fill(client, "more")
    records.resume(client, "more")


def check_backup(address: str, backups: Path) -> None:
    CHECKOUT.python(*CLI, "backup", "create", str(backups), "-s", address)
    with quorumlog.open(f"backup:{backups}") as log:
        records.resume(log)


def check_copy(client: Client, address: str) -> None:
    CHECKOUT.python(*CLI, "copy", address, "records-lz4", "--as", "copied", "-s", address)
    client.list_topics(consistency="linearizable")
    original, copy = (
        {(each.partition, each.offset): each.value for each in client.consumer(topic, end="latest")}
        for topic in ("records-lz4", "copied")
    )
    assert copy == original


@pytest.mark.sample(2)  # one of the endings for each release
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


@pytest.mark.sample(2)  # one of the endings for each release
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


LOST_GAP = """
import sys, time, quorumlog
from quorumlog.node.service.cleaner import cleaner
cleaner.PAUSE_S = 0.2
with quorumlog.open(sys.argv[1]) as log, log.producer() as producer:
    log.create_topic("orders")
    producer.send("orders", b"coffee")
    log.redact("orders", 0, 0)
    topics = log._client._node._parts.raft_group.machine.archives.topics
    while not topics or any(each.files for each in list(topics.values())):
        time.sleep(0.1)
    producer.send("orders", b"tea")
"""


@pytest.mark.slow
def test_a_directory_whose_gap_35a39b7_has_lost_is_backed_up(tmp_path: Path) -> None:
    """That release dropped the archive file of a topic whose only record was redacted."""
    data, backups = str(tmp_path / "log"), str(tmp_path / "backups")
    released_build("35a39b7").python("-c", LOST_GAP, data)
    CHECKOUT.python(*CLI, "backup", "create", backups, "--data", data)
    with quorumlog.open(f"backup:{backups}") as log, log.consumer("orders", end="latest") as consumer:
        assert [(each.offset, each.value) for each in consumer] == [(1, b"tea")]


@pytest.mark.parametrize("loss", ["record", "topic"])
def test_lost_data_is_noticed(loss: str, tmp_path: Path) -> None:
    with quorumlog.open(tmp_path / "log") as log:
        records.fill(log)
        records.resume(log)
        log.redact("records-lz4", 1, 7) if loss == "record" else log.delete_topic("records-lz4")
        with pytest.raises(AssertionError, match=r"records-"):
            records.resume(log)
