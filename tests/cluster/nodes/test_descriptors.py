"""Nodes whose clients open more connections than the limit on open files allows."""

from __future__ import annotations

import contextlib
import os
import resource
import socket
import sys

import pytest

from quorumlog.client import Client
from tests.support.nodes import NodeProcess, StartCluster
from tests.support.waiting import UNIT_S

pytestmark = pytest.mark.skipif(sys.platform != "linux", reason="needs prlimit and /proc")

LIMIT = 200


def write(client: Client, segments: int) -> None:
    with client.producer() as producer:
        for _ in range(segments):
            producer.send("t", os.urandom(40_000))


def connect(address: str, held: contextlib.ExitStack) -> socket.socket:
    host, port = address.split(":")
    return held.enter_context(socket.create_connection((host, int(port)), timeout=20 * UNIT_S))


def open_files(node: NodeProcess) -> int:
    return len(os.listdir(f"/proc/{node.pid}/fd"))


@pytest.mark.long
def test_a_node_at_its_limit_keeps_writing(start_cluster: StartCluster) -> None:
    cluster = start_cluster(1, {"log.segment_bytes": "64KiB"})
    node = cluster["n1"]
    with Client(cluster.bootstrap_servers) as client:
        client.create_topic("t")
        write(client, 1)
        resource.prlimit(node.pid, resource.RLIMIT_NOFILE, (LIMIT, LIMIT))
        with contextlib.ExitStack() as held:
            while open_files(node) < LIMIT:
                connect(node.client_address, held)
            write(client, 30)
    with Client(cluster.bootstrap_servers) as client:
        write(client, 1)
        assert not client.status().nodes[0].alarms


def test_clients_get_only_a_share_of_a_low_limit(start_cluster: StartCluster) -> None:
    cluster = start_cluster(1, serving=False)
    node = cluster["n1"]
    config = node.config.read_text()
    node.config.unlink()
    os.mkfifo(node.config)  # the node waits for its configuration until the limit is set
    node.start()
    resource.prlimit(node.pid, resource.RLIMIT_NOFILE, (LIMIT, LIMIT))
    node.config.write_text(config)
    node.wait_until_serving()
    assert "each client port accepts 50 connections" in node.log_text()
    with contextlib.ExitStack() as held:
        for address in (node.client_address, node.addresses.wire):
            last = [connect(address, held) for _ in range(100)][-1]
            with contextlib.suppress(ConnectionResetError):
                assert last.recv(1) == b""
    assert "Too many open files" not in node.log_text()
