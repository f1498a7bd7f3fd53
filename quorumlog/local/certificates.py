"""LocalCertificates: the certificates of a cluster on this machine, made once and used by later runs."""

from __future__ import annotations

from pathlib import Path

from quorumlog.client.connection.tls import Tls
from quorumlog.local.authority import Authority, make_authority

_HOSTS = ("127.0.0.1", "::1", "localhost")
_CLIENT = "local"


class LocalCertificates:
    """An authority, a certificate for each node, and one for a client that may do everything."""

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
