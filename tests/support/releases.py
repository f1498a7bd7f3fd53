"""Fills, starts and upgrades nodes of earlier releases."""

from __future__ import annotations

import json
from collections.abc import Iterator
from contextlib import contextmanager
from dataclasses import replace
from pathlib import Path
from subprocess import Popen
from types import ModuleType

from quorumlog.client import Client, QuorumlogError
from tests.compat.previous import records, shop
from tests.compat.previous.build import Build
from tests.support.nodes import NodeCluster, StartCluster, free_ports
from tests.support.waiting import eventually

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


def flags(directory: Path) -> list[str]:
    client, peer, http = (f"127.0.0.1:{port}" for port in free_ports(3))
    listen = [f"--client-listen={client}", f"--peer-listen={peer}", f"--http-listen={http}"]
    return ["--node-id=n1", f"--data={directory}", f"--peers=n1={peer}", *listen]


def switch(cluster: NodeCluster, build: Build, *names: str) -> None:
    """Start these nodes with a build, after stopping those that run."""
    for name in names:
        if cluster[name].is_running:
            cluster[name].stop()
        cluster[name].environment.update(build.environment)
    cluster.start(*names)
    cluster.wait_for_leader()
    for name in names:
        status = eventually(lambda name=name: cluster.status(name), f"{name} answers")
        assert status.feature_level_max == build.level


def upgrade(client: Client, level: int = 0) -> int | str:
    """Return the level after an upgrade, or why it was refused."""
    try:
        return client.upgrade(level)
    except QuorumlogError as error:
        return error.message


def lead(client: Client, name: str) -> None:
    def leads() -> bool:
        try:
            return client.transfer_leadership(name) == name
        except QuorumlogError:  # it is still catching up
            return False

    eventually(leads, f"{name} leads", 60)
