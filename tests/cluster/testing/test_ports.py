"""The ports of the fixtures' nodes: a port that another process took meanwhile does no harm."""

from __future__ import annotations

import socket
from pathlib import Path

import pytest

from quorumlog.local import addresses
from quorumlog.local.addresses import free_ports
from quorumlog.testing.cluster import LocalCluster


@pytest.mark.long
@pytest.mark.parametrize("number", range(4), ids=["clients", "peers", "HTTP", "relay"])
def test_a_port_that_was_taken_meanwhile_is_drawn_again(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, number: int
) -> None:
    with socket.socket() as taken:
        taken.bind(("127.0.0.1", 0))
        taken.listen()
        draws: list[list[int]] = []

        def draw(count: int) -> list[int]:
            ports = free_ports(count)
            if not draws:
                ports[number] = taken.getsockname()[1]
            draws.append(ports)
            return ports

        monkeypatch.setattr(addresses, "free_ports", draw)
        with LocalCluster(tmp_path, count=1) as cluster, cluster.client() as client:
            client.create_topic("orders")
    assert len(draws) == 2
