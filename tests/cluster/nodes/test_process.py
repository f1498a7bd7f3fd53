"""The process around a node: its ready line, its exit codes and its output."""

import json
import os
import select
import signal
import subprocess
import sys
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path

import grpc
import pytest

from quorumlog.client import Client
from quorumlog.local.addresses import free_addresses, free_ports
from quorumlog.local.process import NodeProcess
from quorumlog.proto import service_pb2, service_pb2_grpc
from quorumlog.proto.child import python_child
from tests.support.local_node import TIMEOUT_S


@contextmanager
def process(directory: Path, *flags: str) -> Iterator[subprocess.Popen[str]]:
    """A node process of a cluster of one, killed in the end."""
    command = [sys.executable, "-m", "quorumlog.node", "--node-id", "n1", "--data", str(directory)]
    command += ["--client-listen", "127.0.0.1:0", "--peer-listen", "127.0.0.1:0", *flags]
    with subprocess.Popen(command, stdout=subprocess.PIPE, stderr=subprocess.PIPE, text=True) as node:
        try:
            yield node
        finally:
            node.kill()


def test_a_kafka_node_writes_nothing_into_its_working_directory(tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)
    (port,) = free_ports(1)
    with process(tmp_path / "data", "--kafka-listen", f"127.0.0.1:{port}") as node:
        assert json.loads(node.stdout.readline())["node_id"] == "n1"
    assert os.listdir() == ["data"]


@pytest.mark.sample(2)
@pytest.mark.parametrize("number", [signal.SIGTERM, signal.SIGINT])
def test_a_process_says_where_it_serves_and_ends_with_zero(tmp_path: Path, number: signal.Signals) -> None:
    with process(tmp_path / "data") as node:
        assert node.stdout is not None
        ready = json.loads(node.stdout.readline())
        assert ready["node_id"] == "n1"
        assert ready["data"] == str(tmp_path / "data")
        with grpc.insecure_channel(ready["client_address"]) as channel:
            topics = service_pb2_grpc.TopicsStub(channel)
            created = topics.CreateTopic(
                service_pb2.CreateTopicRequest(name="a", partitions=1), timeout=TIMEOUT_S
            )
            assert created.topic.name == "a"
        node.send_signal(number)
        assert node.wait(TIMEOUT_S) == 0
        assert node.stdout.read() == "", "one line, and nothing else"


@pytest.mark.long
def test_a_peer_port_in_use_ends_the_process_with_one(tmp_path: Path) -> None:
    with process(tmp_path / "first") as first:
        assert first.stdout is not None
        taken = json.loads(first.stdout.readline())["peer_address"]
        with process(tmp_path / "second", "--peer-listen", taken) as second:
            assert second.wait(TIMEOUT_S) == 1
            assert second.stderr is not None
            assert "cannot start" in second.stderr.read()


@pytest.mark.long
def test_a_process_that_cannot_start_says_why_and_ends_with_one(tmp_path: Path) -> None:
    with process(tmp_path / "data", "--cluster", "first") as node:
        assert node.stdout is not None
        node.stdout.readline()
        node.terminate()
        assert node.wait(TIMEOUT_S) == 0
    with process(tmp_path / "data", "--cluster", "second") as node:
        assert node.wait(TIMEOUT_S) == 1
        assert node.stderr is not None
        assert "the directory belongs to first" in node.stderr.read()


@pytest.mark.long
def test_a_node_starts_and_stops_while_its_output_is_full(tmp_path: Path) -> None:
    node = NodeProcess("n1", tmp_path, free_addresses(1)[0])
    node.configure({"cluster": "c", "peers": [f"n1={node.peer_address}"]})
    child = python_child("quorumlog.node", "--config", str(node.config))
    reading, writing = os.pipe()
    with open(reading, "rb"), open(writing, "wb", buffering=0) as pipe:
        while select.select([], [pipe], [], 0)[1]:
            pipe.write(bytes(select.PIPE_BUF))
        with subprocess.Popen(child.command, env=child.environment, stdout=pipe, stderr=pipe) as process:
            try:
                with Client(node.client_address, connect_timeout_ms=30_000) as client:
                    client.create_topic("orders")
                process.terminate()
                assert process.wait(30) == 0
            finally:
                process.kill()
