"""ProcessCluster: configures the nodes of a cluster, starts and stops them together."""

from __future__ import annotations

import asyncio
import os
import ssl
from collections.abc import Callable, Iterator, Mapping, Sequence
from pathlib import Path

from quorumlog.client.connection.tls import Tls
from quorumlog.local.addresses import Addresses
from quorumlog.local.authority import Authority, make_authority
from quorumlog.local.process import STOP_TIMEOUT_S, NodeProcess, UnknownNode
from quorumlog.proto.identity import ADMIN, role_uri

START_TIMEOUT_S = 30.0
_NAME = "local"
_POLL_S = 0.02

_HOSTS = ("127.0.0.1", "::1", "localhost")
_CLIENT = "local"


class LocalCertificates:
    """A CA, a certificate for each node, and a client certificate with all roles."""

    def __init__(self, directory: Path, cluster: str) -> None:
        self._directory = directory
        if not (directory / "ca.pem").exists():
            make_authority(directory, cluster)
        self._authority = Authority(directory)

    def client(self) -> Tls:
        """Return the client's certificate."""
        certificate, key = self._files(f"client-{_CLIENT}")
        if not certificate.exists() or not self._names_roles(certificate):
            certificate.unlink(missing_ok=True)
            key.unlink(missing_ok=True)
            self._authority.make_client(_CLIENT)
        return Tls(self._authority.certificate_file, certificate, key)

    def node(self, node_id: str) -> Tls:
        """Return a node's certificate."""
        certificate, key = self._files(f"node-{node_id}")
        if not certificate.exists():
            self._authority.make_node(node_id, _HOSTS)
        return Tls(self._authority.certificate_file, certificate, key)

    def settings(self, node_id: str) -> dict[str, str]:
        """Return a node's settings for TLS, by their dotted names."""
        tls = self.node(node_id)
        files = {"certificate": tls.cert, "key": tls.key, "authority": tls.ca}
        return {f"tls.{name}": str(Path(file).absolute()) for name, file in files.items()}

    def _names_roles(self, certificate: Path) -> bool:
        """Return False for the certificate of a directory from before 0.9.0, which would have no access."""
        encoded = ssl.PEM_cert_to_DER_cert(certificate.read_text())
        return role_uri(self._authority.cluster, ADMIN).encode() in encoded

    def _files(self, name: str) -> tuple[Path, Path]:
        return self._directory / f"{name}.pem", self._directory / f"{name}.key"


class ProcessCluster:
    """Nodes n1, n2, ... on this machine. `async with` starts them and leaves no process behind."""

    start_timeout_s = START_TIMEOUT_S
    stop_timeout_s = STOP_TIMEOUT_S

    def __init__(
        self,
        directory: Path,
        addresses: Sequence[Addresses],
        *,
        tls: bool = False,
        settings: Mapping[str, object] | None = None,
    ) -> None:
        self.directory = directory
        self._settings = {"cluster": _NAME, **(settings or {})}
        name = str(self._settings["cluster"])
        self.certificates = LocalCertificates(directory / "certs", name) if tls else None
        self.tls: Tls | None = self.certificates.client() if self.certificates is not None else None
        self._nodes: dict[str, NodeProcess] = {}
        for number, each in enumerate(addresses, start=1):
            self.add(f"n{number}", each)

    def __iter__(self) -> Iterator[NodeProcess]:
        return iter(self._nodes.values())

    def __len__(self) -> int:
        return len(self._nodes)

    def __getitem__(self, node_id: str) -> NodeProcess:
        if node_id not in self._nodes:
            raise UnknownNode([node_id], self._nodes)
        return self._nodes[node_id]

    @property
    def servers(self) -> list[str]:
        """The client addresses of all nodes, running or not."""
        return [node.client_address for node in self]

    async def __aenter__(self) -> ProcessCluster:
        self.configure()
        self.start()
        return self

    async def __aexit__(self, *_: object) -> None:
        await self.stop()

    def add(self, node_id: str, addresses: Addresses) -> None:
        """Add a node, without configuring or starting it."""
        self._nodes[node_id] = NodeProcess(node_id, self.directory, addresses)

    def settings_of(self, node_id: str) -> dict[str, object]:
        """Return the settings that the cluster adds to a node's own, by dotted key."""
        peers = [f"{node.node_id}={node.addresses.dialled_by_peers}" for node in self]
        tls = self.certificates.settings(node_id) if self.certificates is not None else {}
        return {"peers": peers, **tls, **self._settings}

    def configure(self) -> None:
        """Write a configuration file for each node."""
        self.directory.mkdir(parents=True, exist_ok=True)
        for node in self:
            node.configure(self.settings_of(node.node_id))

    def start(self, *node_ids: str) -> None:
        """Start these nodes, by default all, unless they run. It does not wait until they are ready."""
        for node in [self[node_id] for node_id in node_ids or self._nodes]:
            if not node.is_running:
                node.start()

    async def serving(self, *node_ids: str) -> None:
        """Wait until these nodes, by default all, are ready. Raises NodeEnded, TimeoutError."""
        nodes = [self[node_id] for node_id in node_ids or self._nodes]
        async with asyncio.timeout(self.start_timeout_s):
            while nodes := [node for node in nodes if not node.ready()]:
                for node in nodes:
                    node.check()
                await asyncio.sleep(_POLL_S)

    async def stop(self, *node_ids: str) -> None:
        """Stop these nodes together, by default all; kill those that do not stop in time."""
        await self._end(node_ids, NodeProcess.terminate)
        await self.kill(*node_ids)

    async def kill(self, *node_ids: str) -> None:
        """Kill these nodes together, by default all."""
        await self._end(node_ids, NodeProcess.kill)

    async def _end(self, node_ids: Sequence[str], signal: Callable[[NodeProcess], None]) -> None:
        running = [self[node_id] for node_id in node_ids or self._nodes if self[node_id].is_running]
        for node in running:
            signal(node)
        await asyncio.gather(*(node.ended(self.stop_timeout_s) for node in running))


def development_settings() -> dict[str, str]:
    """Return the settings of `quorumlog local` and `dev`, which serve records over HTTP on loopback.

    Their nodes ignore the environment, so this passes on the variables that admit a developer's own pages.
    """
    settings = {"http.records": "true"}
    for name in ("records", "origins", "hosts"):
        if value := os.environ.get(f"QUORUMLOG_HTTP__{name.upper()}"):
            settings[f"http.{name}"] = value
    return settings
