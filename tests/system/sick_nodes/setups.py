"""The set-ups: clusters that differ in how the clients reach them. Lists of nodes begin with the sick one."""

from __future__ import annotations

import socket
from contextlib import ExitStack
from pathlib import Path

from quorumlog.client import Tls
from quorumlog.local.addresses import free_ports
from quorumlog.local.cluster import ProcessCluster
from quorumlog.node.config.settings import SETTINGS
from quorumlog.testing.kafka import KafkaCluster
from tests.system.sick_nodes.balancer import Balancer
from tests.system.sick_nodes.probe import Access


class Setup(KafkaCluster):
    uses_tls = False

    def __init__(self, directory: Path, stack: ExitStack, *, proxied: bool = False) -> None:
        """`stack` ends what the set-up needs beside its nodes."""
        self._stack = stack
        self._added: dict[str, dict[str, str]] = {}
        super().__init__(directory, tls=self.uses_tls, proxied=proxied)

    def open_access(self, nodes: list[str]) -> Access:
        raise NotImplementedError

    def before_fault(self) -> None:
        """Called once the old clients run."""

    def _node_settings(self) -> dict[str, str]:
        return {}

    def _new_nodes(self) -> ProcessCluster:
        nodes = super()._new_nodes()
        for node in nodes:
            settings = self._added[node.node_id] = self._node_settings()
            node.environment = {SETTINGS[key].variable: value for key, value in settings.items()}
        return nodes


class Direct(Setup):
    def open_access(self, nodes: list[str]) -> Access:
        servers = _one_and_all([self.address(node) for node in nodes])
        if self._proxy is not None:  # Kafka's protocol has no way to write through a follower
            return Access(servers, has_cli=True)
        return Access(servers, kafka=_one_and_all([self.kafka_address(node) for node in nodes]), has_cli=True)


class Balanced(Setup):
    """HAProxy leads to the external ports, which advertise addresses that refuse connections.

    `client.advertised` itself must work, because the nodes forward requests to it.
    """

    def open_access(self, nodes: list[str]) -> Access:
        self._balancer = Balancer(
            {node: (self._added[node]["client.external_listen"], self.http_address(node)) for node in nodes}
        )
        self._balancer.start(self._directory, self._stack)
        return Access(self._balancer.addresses)

    def before_fault(self) -> None:
        self._balancer.unpin()

    def _node_settings(self) -> dict[str, str]:
        settings = {}
        for port in ("client", "wire"):
            refusing = self._stack.enter_context(socket.socket())
            refusing.bind(("127.0.0.1", 0))
            settings[f"{port}.external"] = f"127.0.0.1:{refusing.getsockname()[1]}"
            settings[f"{port}.external_listen"] = _free_address()
        return settings


class Forked(Setup):
    def open_access(self, nodes: list[str]) -> Access:
        return Access(_one_and_all([self.address(node) for node in nodes]), has_grpcio=False)


class Login(Setup):
    uses_tls = True

    def open_access(self, nodes: list[str]) -> Access:
        assert self.tls is not None
        password = "a long password"
        with self.client() as client:
            client.grant("*", ["admin", "produce", "consume"])
            client.set_password("person", password)
            token = client.issue_token("robot")
        self.wait_caught_up()
        sick, healthy, _ = (self._added[node]["login.listen"] for node in nodes)
        tls = {
            "sync": Tls(self.tls.ca, user="person", password=password),
            "async": Tls(self.tls.ca, token=token),
        }
        return Access({"one": sick, "healthy": healthy}, tls=tls)

    def _node_settings(self) -> dict[str, str]:
        return {"login.listen": _free_address()}


SETUPS = {"direct": Direct, "balancer": Balanced, "forked": Forked, "login": Login}


def _one_and_all(addresses: list[str]) -> dict[str, str]:
    return {"one": addresses[0], "all": ",".join(addresses)}


def _free_address() -> str:
    return f"127.0.0.1:{free_ports(1)[0]}"
