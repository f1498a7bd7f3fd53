"""The listen addresses of a local cluster's nodes: the default ports, or free ones."""

from __future__ import annotations

import os
import random
import socket
from collections import deque
from collections.abc import Iterable
from dataclasses import dataclass, replace
from pathlib import Path

from quorumlog.proto.grpc_names import split_address
from quorumlog.proto.protocol import CLIENT_PORT

PORTS_BETWEEN_NODES = 10
KAFKA_PORT = 9092  # of n1; the other nodes have the next ones
_PORT_MIN = 10_000
_PORTS_MIN = 2_000  # to choose from
_USUALLY_EPHEMERAL_FROM = 32_768
# Not the module's generator: a test suite seeds that one, and all of its workers would draw the same ports.
_DRAW = random.SystemRandom()
_GIVEN: deque[int] = deque(maxlen=1_000)  # recently returned ports; their nodes may not listen yet


@dataclass(frozen=True, slots=True)
class Addresses:
    """The addresses of one node."""

    client: str
    peer: str
    http: str = ""  # empty: no HTTP
    wire: str = ""  # empty: no fast wire
    relay: str = ""  # where its peers dial instead of `peer`, if a relay stands between the nodes
    kafka: str = ""  # empty: no Kafka listener

    @classmethod
    def on_loopback(cls, *ports: int) -> Addresses:
        """Return addresses on 127.0.0.1 for the ports, in the order of the fields."""
        return cls(*(f"127.0.0.1:{port}" for port in ports))

    @property
    def dialled_by_peers(self) -> str:
        """The address that peers connect to: that of a proxy (`relay`) if one is in front of the node."""
        return self.relay or self.peer


def usual_addresses(nodes: int, first_port: int = CLIENT_PORT) -> list[Addresses]:
    """Return the default addresses: ports 9650 to 9653 for n1, 9660 to 9663 for n2, and so on.

    Clients dial localhost:9650 by default, and deploy/compose.yaml publishes the same ports.
    """
    starts = [first_port + PORTS_BETWEEN_NODES * number for number in range(nodes)]
    return [Addresses.on_loopback(*range(start, start + 4)) for start in starts]


def usual_or_free_addresses(nodes: int, first_port: int = CLIENT_PORT) -> list[Addresses]:
    """Return the default addresses, or free ones if any default port is in use."""
    usual = usual_addresses(nodes, first_port)
    ports = [
        split_address(each)[1] for node in usual for each in (node.client, node.peer, node.http, node.wire)
    ]
    return usual if all(map(_is_free, ports)) else free_addresses(nodes)


def free_addresses(nodes: int, *, relays: bool = False) -> list[Addresses]:
    """Return free addresses for each node; with `relays`, also one for a proxy before its peer port."""
    each = 5 if relays else 4
    ports = free_ports(each * nodes)
    return [Addresses.on_loopback(*ports[each * number : each * (number + 1)]) for number in range(nodes)]


def with_kafka(addresses: list[Addresses], first_port: int = 0) -> list[Addresses]:
    """Add a Kafka listener to each node: from `first_port` on, or on free ports."""
    ports = range(first_port, first_port + len(addresses)) if first_port else free_ports(len(addresses))
    return [replace(each, kafka=f"127.0.0.1:{port}") for each, port in zip(addresses, ports, strict=True)]


def taken_ports(ports: Iterable[int]) -> list[int]:
    """Return those of the ports that are in use."""
    return [port for port in ports if not _is_free(port)]


def free_ports(count: int) -> list[int]:
    """Return ports that are not in use, below the range that the kernel gives to outgoing connections.

    Any connection could take a port of that range while its node is down, and the node could not restart.
    """
    ports = _own_ports()
    chosen: list[int] = []
    while len(chosen) < count:
        port = _DRAW.choice(ports)
        if port not in _GIVEN and port not in chosen and _is_free(port):
            chosen.append(port)
    _GIVEN.extend(chosen)
    return chosen


def _own_ports() -> range:
    """Return the range of candidate ports. Each pytest-xdist worker has its own, to avoid collisions."""
    count = _ephemeral_from() - _PORT_MIN
    worker = os.environ.get("PYTEST_XDIST_WORKER", "").removeprefix("gw")
    if not worker.isdecimal():
        return range(_PORT_MIN, _PORT_MIN + count)
    first = _PORT_MIN + int(worker) % (count // _PORTS_MIN) * _PORTS_MIN
    return range(first, first + _PORTS_MIN)


def _is_free(port: int) -> bool:
    with socket.socket() as probe:
        # Without it, a port that was closed a moment ago looks taken.
        probe.setsockopt(socket.SOL_SOCKET, socket.SO_REUSEADDR, 1)
        try:
            probe.bind(("127.0.0.1", port))
        except OSError:
            return False
        return True


def _ephemeral_from() -> int:
    try:
        lowest = int(Path("/proc/sys/net/ipv4/ip_local_port_range").read_text().split()[0])
    except (OSError, ValueError, IndexError):
        lowest = _USUALLY_EPHEMERAL_FROM
    return lowest if lowest > _PORT_MIN + _PORTS_MIN else _USUALLY_EPHEMERAL_FROM
