"""ProcessCluster: configures the nodes of a cluster, starts and stops them together."""

from __future__ import annotations

import asyncio
from collections.abc import Iterator, Sequence
from pathlib import Path

from quorumlog.client.connection.tls import Tls
from quorumlog.local.addresses import Addresses
from quorumlog.local.authority import Authority, make_authority
from quorumlog.local.process import NodeProcess

START_TIMEOUT_S = 30.0
STOP_TIMEOUT_S = 15.0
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
        if not certificate.exists():
            self._authority.make_client(_CLIENT)
        return Tls(self._authority.certificate_file, certificate, key)

    def settings(self, node_id: str) -> dict[str, str]:
        """Return a node's settings for TLS, by their dotted names."""
        certificate, key = self._files(f"node-{node_id}")
        if not certificate.exists():
            self._authority.make_node(node_id, _HOSTS)
        files = {"certificate": certificate, "key": key, "authority": self._authority.certificate_file}
        return {f"tls.{name}": str(file.absolute()) for name, file in files.items()}

    def _files(self, name: str) -> tuple[Path, Path]:
        return self._directory / f"{name}.pem", self._directory / f"{name}.key"


class ProcessCluster:
    """Nodes n1, n2, ... on this machine. `async with` starts them and leaves no process behind."""

    def __init__(self, directory: Path, addresses: Sequence[Addresses], *, tls: bool = False) -> None:
        self.directory = directory
        self._certificates = LocalCertificates(directory / "certs", _NAME) if tls else None
        self.tls: Tls | None = self._certificates.client() if self._certificates is not None else None
        self._nodes = {
            f"n{number}": NodeProcess(f"n{number}", directory, each)
            for number, each in enumerate(addresses, start=1)
        }

    def __iter__(self) -> Iterator[NodeProcess]:
        return iter(self._nodes.values())

    def __len__(self) -> int:
        return len(self._nodes)

    def __getitem__(self, node_id: str) -> NodeProcess:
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

    def configure(self) -> None:
        """Write a configuration file for each node."""
        self.directory.mkdir(parents=True, exist_ok=True)
        peers = [f"{node.node_id}={node.addresses.dialled_by_peers}" for node in self]
        for node in self:
            tls = self._certificates.settings(node.node_id) if self._certificates is not None else {}
            node.configure({"cluster": _NAME, "peers": peers, **tls})

    def start(self, *node_ids: str) -> None:
        """Start these nodes, by default all, without waiting until they are ready."""
        for node_id in node_ids or self._nodes:
            self[node_id].start()

    async def serving(self, *node_ids: str) -> None:
        """Wait until these nodes, by default all, are ready. Raises NodeEnded, TimeoutError."""
        nodes = [self[node_id] for node_id in node_ids or self._nodes]
        async with asyncio.timeout(START_TIMEOUT_S):
            while not all(node.ready() for node in nodes):
                for node in nodes:
                    node.check()
                await asyncio.sleep(_POLL_S)

    async def stop(self) -> None:
        """Stop all nodes together; kill those that do not stop in time."""
        running = [node for node in self if node.is_running]
        for node in running:
            node.terminate()
        await asyncio.gather(*(node.ended(STOP_TIMEOUT_S) for node in running))
        await self.kill()

    async def kill(self) -> None:
        """Kill all running nodes."""
        running = [node for node in self if node.is_running]
        for node in running:
            node.kill()
        await asyncio.gather(*(node.ended(STOP_TIMEOUT_S) for node in running))
