"""Starts and upgrades nodes of the last release."""

from __future__ import annotations

from pathlib import Path

from quorumlog.client import Client, QuorumlogError
from tests.compat.previous.build import Build
from tests.support.nodes import NodeCluster, free_ports
from tests.support.waiting import eventually

CLI = ("-m", "quorumlog.command.main")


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
