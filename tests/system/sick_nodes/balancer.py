"""Balancer: HAProxy in TCP mode. It keeps the connections to a node that fails its check, as by default."""

from __future__ import annotations

import csv
import socket
import subprocess
from contextlib import ExitStack, suppress
from pathlib import Path

from quorumlog.local.addresses import free_ports
from tests.support.waiting import UNIT_S, eventually

# It takes out a node that is not ready within 1 s, and a frozen one within 3 s.
_CONFIG = """\
global
  maxconn 1000
  nbthread 1
  log stdout format iso daemon notice
  stats socket ipv4@127.0.0.1:{admin} level admin
defaults
  mode tcp
  log global
  timeout connect 5s
  timeout client 60s
  timeout server 60s
  timeout check {check_ms}
  option redispatch
  option httpchk GET /readyz
  default-server check inter 500ms fall 2 rise 1
listen pinned
  bind 127.0.0.1:{pinned}
  balance roundrobin
{servers}
listen spread
  bind 127.0.0.1:{spread}
  balance random(1)
{servers}
"""


class Balancer:
    """It has two addresses. `pinned` leads only to the first node until unpin(), and then to each in turn.

    `spread` leads to a random node, so that the connections of one client end at different nodes.
    """

    def __init__(self, nodes: dict[str, tuple[str, str]]) -> None:
        """`nodes` has the client address and the HTTP address of each node."""
        self._nodes = nodes
        self._first, *self._others = nodes
        self._ports = dict(zip(("admin", "pinned", "spread"), free_ports(3), strict=True))
        self.addresses = {name: f"127.0.0.1:{self._ports[name]}" for name in ("pinned", "spread")}

    def start(self, directory: Path, stack: ExitStack) -> None:
        servers = "\n".join(
            f"  server {node} {address} port {http.rpartition(':')[2]}"
            for node, (address, http) in self._nodes.items()
        )
        config = directory / "haproxy.cfg"
        config.write_text(_CONFIG.format(servers=servers, check_ms=round(1000 * UNIT_S), **self._ports))
        with config.with_suffix(".log").open("wb") as log:
            process = subprocess.Popen(["haproxy", "-db", "-f", config], stdout=log, stderr=log)
        stack.enter_context(process)
        stack.callback(process.kill)
        eventually(self._responds, f"HAProxy starts; see {log.name}")
        self._weigh_others(0)

    def unpin(self) -> None:
        rows = csv.DictReader(self._command("show stat").splitlines())
        connections = {row["# pxname"]: int(row["scur"]) for row in rows if row["svname"] == self._first}
        assert all(connections[name] for name in self.addresses), f"{self._first} has {connections} clients"
        self._weigh_others(1)

    def _weigh_others(self, weight: int) -> None:
        for node in self._others:
            error = self._command(f"set weight pinned/{node} {weight}")
            assert not error, error

    def _responds(self) -> bool:
        with suppress(ConnectionError):
            return bool(self._command("show info"))
        return False

    def _command(self, line: str) -> str:
        with socket.create_connection(("127.0.0.1", self._ports["admin"]), 20 * UNIT_S) as connection:
            connection.sendall(f"{line}\n".encode())
            with connection.makefile() as response:
                return response.read().strip()
