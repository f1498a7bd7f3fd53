"""`quorumlog dev`: a background cluster of real processes; none of them outlives the tests."""

from __future__ import annotations

import json
import os
import signal
import socket
import subprocess
import sys
from collections.abc import Iterator
from pathlib import Path
from typing import Any

import pytest
from confluent_kafka import Producer

from quorumlog.command.dev.cluster import DevNode, DevState, read_state
from quorumlog.local.addresses import Addresses, free_ports
from tests.support.nodes import four_ports_in_a_row
from tests.support.waiting import UNIT_S, eventually
from tests.support.web import fetch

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
            "QUORUMLOG_HTTP__ORIGINS": "http://localhost:5173",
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
        done = self("dev", "start", "--port", str(four_ports_in_a_row()), "--nodes", "1", *arguments)
        assert done.returncode == 0, done.stderr


@pytest.fixture
def dev(tmp_path: Path) -> Iterator[Dev]:
    dev = Dev(tmp_path)
    yield dev
    dev("dev", "stop")


@pytest.mark.long
def test_a_background_cluster_serves_until_stopped_and_keeps_its_data(dev: Dev) -> None:
    dev.start()
    assert "[profile.dev]" in dev.profiles.read_text()
    assert dev("topic", "create", "orders").returncode == 0
    assert dev("produce", "orders", given="one\n").returncode == 0
    (node,) = dev.status()["nodes"]
    assert node["state"] == "running"
    assert fetch(node["http"], "/v1/topics/orders/records").json["records"][0]["value"] == "one"
    for origin, status in {"http://localhost:5173": 200, "http://localhost:5174": 403}.items():
        assert fetch(node["http"], "/v1/topics/orders/records", headers={"Origin": origin}).status == status
    stopped = dev("dev", "stop")
    assert (stopped.returncode, stopped.stderr) == (0, "stopped\n")
    assert not dev.status()["running"]
    assert not Path(f"/proc/{node['pid']}").exists()
    again = dev("dev", "start")  # at the same addresses
    assert again.returncode == 0, again.stderr
    assert dev.status()["nodes"][0]["clients"] == node["clients"]
    assert dev("consume", "orders", "-e").stdout == "one\n"


@pytest.mark.long
def test_a_second_cluster_in_the_same_directory_is_refused(dev: Dev) -> None:
    dev.start()
    second = dev("dev", "start")
    assert second.returncode == 2
    assert "already running in" in second.stderr
    assert dev.status()["running"]


@pytest.mark.long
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


@pytest.mark.long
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


def test_purge_asks_and_deletes_only_its_own_files(dev: Dev) -> None:
    dev.start()
    (dev.directory / "mine.txt").write_text("not a node's")
    refused = dev("dev", "purge")
    assert refused.returncode == 2
    assert "needs --yes" in refused.stderr
    assert dev("dev", "purge", "--yes").returncode == 0
    assert [path.name for path in dev.directory.iterdir()] == ["mine.txt"]
    assert not dev.status()["nodes"]


@pytest.mark.long
def test_every_command_reports_a_missing_cluster(tmp_path: Path) -> None:
    dev = Dev(tmp_path)
    assert "quorumlog dev start" in dev("dev", "status").stdout
    assert dev("dev", "status").returncode == 1
    assert "no cluster is running" in dev("dev", "stop").stderr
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


def test_data_of_another_number_of_nodes_is_left_alone(tmp_path: Path) -> None:
    dev = Dev(tmp_path)
    dev.directory.mkdir(parents=True)
    nodes = tuple(DevNode(f"n{n}", Addresses.on_loopback(9000 + 10 * n, 9001, 9002)) for n in (1, 2, 3))
    DevState(nodes).write(dev.directory)
    done = dev("dev", "start", "--nodes", "1")
    assert done.returncode == 2
    assert "holds a cluster of 3 nodes, not 1" in done.stderr
    (dev.directory / "dev.json").write_text("{}")
    assert "not a state file of quorumlog dev" in dev("dev", "status").stderr


@pytest.mark.long
def test_a_port_that_is_in_use_is_named(dev: Dev) -> None:
    with socket.socket() as taken:
        taken.bind(("127.0.0.1", 0))
        taken.listen()
        port = taken.getsockname()[1]
        done = dev("dev", "start", "--nodes", "1", "--port", str(min(port, 65_000)), "--no-restart")
    if port <= 65_000:
        assert done.returncode == 1
        assert "n1.log" in done.stderr


def produce_by_kafka(address: str, value: bytes) -> None:
    producer = Producer({"bootstrap.servers": address})
    producer.produce("made-on-demand", value)
    assert producer.flush(30 * UNIT_S) == 0


@pytest.mark.long
def test_the_kafka_listener_stays_until_it_is_turned_off(dev: Dev) -> None:
    dev.start("--kafka-port", str(free_ports(1)[0]))
    address = dev.status()["nodes"][0]["kafka"]
    produce_by_kafka(address, b"one")
    dev("dev", "stop")
    again = dev("dev", "start", "--port", str(four_ports_in_a_row()))
    assert f"Kafka clients: {address}\n" in again.stderr
    assert address in dev("dev", "status").stdout
    produce_by_kafka(address, b"two")
    dev("dev", "stop")
    assert "Kafka" not in dev("dev", "start", "--no-kafka").stderr
    assert dev.status()["nodes"][0]["kafka"] == ""
    assert dev("consume", "made-on-demand", "-e").stdout == "one\ntwo\n"


@pytest.mark.parametrize("command", [("dev", "start"), ("local",)])
@pytest.mark.long
def test_a_kafka_port_that_is_in_use_is_named(dev: Dev, command: tuple[str, ...]) -> None:
    (port,) = free_ports(1)
    with socket.create_server(("127.0.0.1", port)):
        done = dev(*command, "--directory", str(dev.directory), "--nodes", "1", "--kafka-port", str(port))
    assert done.returncode == 1
    assert f"port {port} is in use" in done.stderr
    assert "--kafka-port" in done.stderr
    assert not dev.directory.exists()


@pytest.mark.sample(2)
@pytest.mark.parametrize("command", [("dev", "start"), ("local",)])
def test_kafka_without_its_extra_says_what_to_install(tmp_path: Path, command: tuple[str, ...]) -> None:
    program = "import runpy, sys; sys.modules['kio'] = None\n"
    program += "runpy.run_module('quorumlog.command.main', None, '__main__')"
    words = [sys.executable, "-c", program, *command, "--kafka", "--directory", str(tmp_path / "var")]
    done = subprocess.run(words, capture_output=True, text=True, timeout=60 * UNIT_S, check=False)
    assert 'pip install "quorumlog[kafka]"' in done.stderr
    assert "Traceback" not in done.stderr
    assert not (tmp_path / "var").exists()


def test_a_state_from_before_the_kafka_listener_is_read(tmp_path: Path) -> None:
    addresses = {"client": "127.0.0.1:9650", "peer": "127.0.0.1:9651", "http": "", "wire": "", "relay": ""}
    nodes = [{"node_id": "n1", "addresses": addresses, "pid": 0}]
    content = {"format": 1, "nodes": nodes, "restarts": True, "supervisor": 0}
    (tmp_path / "dev.json").write_text(json.dumps(content))
    state = read_state(tmp_path)
    assert state is not None
    assert state.kafka_port is None
