"""`quorumlog dev`: a background cluster of real processes; none of them outlives the tests."""

from __future__ import annotations

import json
import os
import signal
import subprocess
import sys
from collections.abc import Iterator
from pathlib import Path
from typing import Any

import pytest

from quorumlog.command.dev.state import DevNode, DevState, read_state
from quorumlog.local.addresses import Addresses, _is_free, _own_ports, free_ports
from tests.support.waiting import UNIT_S, eventually

COMMAND = [sys.executable, "-m", "quorumlog.command.main"]


class Dev:
    """The command, with its own directories for state and configuration."""

    def __init__(self, directory: Path) -> None:
        self.directory = directory / "state" / "quorumlog" / "dev"
        self.profiles = directory / "config" / "quorumlog" / "profiles.toml"
        self._environment = {
            **{key: value for key, value in os.environ.items() if not key.startswith("QUORUMLOG_")},
            "XDG_STATE_HOME": str(directory / "state"),
            "XDG_CONFIG_HOME": str(directory / "config"),
        }

    def __call__(self, *arguments: str, given: str = "") -> subprocess.CompletedProcess[str]:
        return subprocess.run(
            [*COMMAND, *arguments],
            input=given,
            capture_output=True,
            text=True,
            env=self._environment,
            timeout=90 * UNIT_S,
            check=False,
        )

    def status(self) -> Any:
        return json.loads(self("dev", "status", "-o", "json").stdout)

    def start(self, *arguments: str) -> None:
        # The usual ports may be in use on this machine, for example by another test.
        done = self("dev", "start", "--port", str(_four_in_a_row()), "--nodes", "1", *arguments)
        assert done.returncode == 0, done.stderr


def _four_in_a_row() -> int:
    while True:
        (port,) = free_ports(1)
        if all(each in _own_ports() and _is_free(each) for each in range(port, port + 4)):
            return port


@pytest.fixture
def dev(tmp_path: Path) -> Iterator[Dev]:
    dev = Dev(tmp_path)
    yield dev
    dev("dev", "stop")


@pytest.mark.cluster
def test_a_background_cluster_serves_until_stopped_and_keeps_its_data(dev: Dev) -> None:
    dev.start()
    assert "[profile.dev]" in dev.profiles.read_text()
    assert dev("topic", "create", "orders").returncode == 0
    assert dev("produce", "orders", given="one\n").returncode == 0
    (node,) = dev.status()["nodes"]
    assert node["state"] == "running"
    stopped = dev("dev", "stop")
    assert (stopped.returncode, stopped.stderr) == (0, "stopped\n")
    assert not dev.status()["running"]
    assert not Path(f"/proc/{node['pid']}").exists()
    again = dev("dev", "start")  # at the same addresses
    assert again.returncode == 0, again.stderr
    assert dev.status()["nodes"][0]["clients"] == node["clients"]
    assert dev("consume", "orders", "-e").stdout == "one\n"


@pytest.mark.cluster
def test_a_second_cluster_in_the_same_directory_is_refused(dev: Dev) -> None:
    dev.start()
    second = dev("dev", "start")
    assert second.returncode == 2
    assert "runs in" in second.stderr
    assert dev.status()["running"]


@pytest.mark.cluster
def test_a_node_that_ends_is_restarted_unless_told_otherwise(dev: Dev) -> None:
    dev.start()
    (node,) = dev.status()["nodes"]
    os.kill(node["pid"], signal.SIGKILL)
    eventually(lambda: dev.status()["nodes"][0]["pid"] not in (0, node["pid"]), "it runs again")
    dev("dev", "stop")
    assert dev("dev", "start", "--no-restart").returncode == 0
    (node,) = dev.status()["nodes"]
    os.kill(node["pid"], signal.SIGKILL)
    eventually(lambda: dev.status()["nodes"][0]["state"] == "ended", "its end is noticed")


@pytest.mark.cluster
def test_the_nodes_of_a_supervisor_that_is_killed_end_with_it(dev: Dev) -> None:
    dev.start()
    (node,) = dev.status()["nodes"]
    state = read_state(dev.directory)
    assert state is not None
    os.kill(state.supervisor, signal.SIGKILL)
    eventually(lambda: not dev.status()["running"], "the lock is free")
    eventually(lambda: not _exists(node["pid"]), "its node is gone")
    assert dev("dev", "start").returncode == 0


def _exists(pid: int) -> bool:
    try:
        return "quorumlog" in Path(f"/proc/{pid}/cmdline").read_text()
    except (FileNotFoundError, ProcessLookupError):
        return False


@pytest.mark.cluster
def test_purge_asks_and_deletes_only_its_own_files(dev: Dev) -> None:
    dev.start()
    (dev.directory / "mine.txt").write_text("not a node's")
    refused = dev("dev", "purge")
    assert refused.returncode == 2
    assert "needs --yes" in refused.stderr
    assert dev("dev", "purge", "--yes").returncode == 0
    assert [path.name for path in dev.directory.iterdir()] == ["mine.txt"]
    assert not dev.status()["nodes"]


@pytest.mark.integration
def test_every_command_reports_a_missing_cluster(tmp_path: Path) -> None:
    dev = Dev(tmp_path)
    assert "quorumlog dev start" in dev("dev", "status").stdout
    assert dev("dev", "status").returncode == 1
    assert "no cluster runs" in dev("dev", "stop").stderr
    assert dev("dev", "purge").returncode == 0


@pytest.mark.parametrize(
    ("count", "said"), [("2", "choose an odd number"), ("0", "expected 1 to 9"), ("x", "got 'x'")]
)
@pytest.mark.parametrize("command", [("dev", "start"), ("local",)])
def test_an_invalid_number_of_nodes_is_refused(
    tmp_path: Path, command: tuple[str, ...], count: str, said: str
) -> None:
    done = Dev(tmp_path)(*command, "--nodes", count)
    assert done.returncode == 2
    assert said in done.stderr
    assert "Traceback" not in done.stderr


@pytest.mark.integration
def test_data_of_another_number_of_nodes_is_left_alone(tmp_path: Path) -> None:
    dev = Dev(tmp_path)
    dev.directory.mkdir(parents=True)
    nodes = tuple(DevNode(f"n{n}", Addresses.on_loopback(9000 + 10 * n, 9001, 9002)) for n in (1, 2, 3))
    DevState(nodes).write(dev.directory)
    done = dev("dev", "start", "--nodes", "1")
    assert done.returncode == 2
    assert "has the data of 3 nodes, not of 1" in done.stderr
    (dev.directory / "dev.json").write_text("{}")
    assert "not a state of quorumlog dev" in dev("dev", "status").stderr


@pytest.mark.cluster
def test_a_port_that_is_in_use_is_named(dev: Dev) -> None:
    import socket

    with socket.socket() as taken:
        taken.bind(("127.0.0.1", 0))
        taken.listen()
        port = taken.getsockname()[1]
        done = dev("dev", "start", "--nodes", "1", "--port", str(min(port, 65_000)), "--no-restart")
    if port <= 65_000:
        assert done.returncode == 1
        assert "n1.log" in done.stderr
