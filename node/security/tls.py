"""TLS: the node's own certificate, and the identities in client certificates.

The node's certificate serves the peer port, the client port and forwarded calls. Its three files are checked
periodically. A replaced certificate is used for new connections, and open connections are kept. Files that do
not match, because only one has been replaced so far, are logged and otherwise ignored.
"""

from __future__ import annotations

import datetime as dt
import logging
import ssl
import threading
import time
from collections.abc import Mapping
from dataclasses import dataclass
from functools import lru_cache
from pathlib import Path
from typing import Any

import grpc
from cryptography import x509
from cryptography.x509.oid import NameOID

from quorumlog.node.base.refusal import Refusal
from quorumlog.node.config.node_config import ConfigError, TlsConfig, unreadable
from quorumlog.node.logs.audit import audit
from quorumlog.node.security.access import Principal
from quorumlog.proto.identity import BadIdentity, Identity, identify
from quorumlog.proto.key_types import why_unusable
from quorumlog.proto.permissions import how_to_allow_reading
from quorumlog.proto.reason import Reason
from quorumlog.proto.text import read_path

logger = logging.getLogger(__name__)

_RECHECK_S = 1.0
_WARN_BEFORE = dt.timedelta(days=14)

_Stamp = tuple[tuple[int, int, int], ...]  # changes when a file is replaced

_PARSED_MAX = 1024  # one per connected client, plus some recent ones


class InvalidCertificate(Exception):
    """The certificate files are not valid for this node."""


@dataclass(frozen=True, slots=True)
class TlsContexts:
    """The SSL contexts built from one version of the certificate files."""

    generation: int  # grows with every change
    certificate: bytes
    key: bytes
    authority: bytes
    expires_s: float  # the certificate's expiry, in Unix seconds
    accepting: ssl.SSLContext
    dialling: ssl.SSLContext
    serving: ssl.SSLContext  # like `accepting`, but a client certificate is optional


class Certificates:
    """Loads and reloads a node's certificate files. Called from the event loop and from gRPC's threads."""

    def __init__(self, files: TlsConfig, cluster: str, node_id: str) -> None:
        """Load the node's certificate, private key and CA. Raises ConfigError if they are not usable."""
        self._files = files
        self._cluster = cluster
        self._node_id = node_id
        self._lock = threading.Lock()
        self._checked_s = time.monotonic()
        try:
            self._stamp = _stamp(files)
            self._loaded = self._load(1)
        except (OSError, InvalidCertificate) as error:
            if isinstance(error, PermissionError) and error.filename:
                file = Path(error.filename)
                key = {files.authority: "authority", files.key: "key"}.get(file, "certificate")
                raise unreadable(f"tls.{key}", file) from error
            named = f"{files.certificate}, {files.key}, {files.authority}"
            raise ConfigError(
                "configuration", "tls", f"expected matching PEM files ({named}): {error}"
            ) from error

    def current(self) -> TlsContexts:
        """Return the SSL contexts for new connections, reloading the certificate files if they changed."""
        with self._lock:
            now_s = time.monotonic()
            if now_s - self._checked_s >= _RECHECK_S:
                self._checked_s = now_s
                self._reload_if_changed()
            return self._loaded

    # raft.config.PeerTls

    def accepting(self) -> ssl.SSLContext:
        return self.current().accepting

    def dialling(self) -> ssl.SSLContext:
        return self.current().dialling

    def node_of(self, certificate: Mapping[str, Any]) -> str:
        names = certificate.get("subjectAltName", ())
        identity = identify(self._cluster, [value for kind, value in names if kind == "URI"], "a peer")
        if not identity.is_node:
            raise BadIdentity(f"not a node certificate: {identity}")
        return identity.name

    # HTTP

    def serving(self) -> ssl.SSLContext:
        """Return the server's SSL context for a port on which client certificates are optional."""
        return self.current().serving

    # gRPC

    def server_credentials(self, *, mutual: bool = True) -> grpc.ServerCredentials:
        """Return credentials for a gRPC port, which requires a certificate from every client or from none."""
        given = first = self.current()

        def fetch() -> grpc.ServerCertificateConfiguration | None:
            nonlocal given
            loaded = self.current()
            if loaded is given:
                return None
            given = loaded
            return _server_configuration(loaded)

        return grpc.dynamic_ssl_server_credentials(
            _server_configuration(first),
            fetch,  # type: ignore[arg-type]  # None, which the stubs forget: keep the present one
            require_client_authentication=mutual,
        )

    def channel_credentials(self) -> tuple[int, grpc.ChannelCredentials]:
        """Return the version number of the loaded TLS files, and credentials for calls to other nodes."""
        loaded = self.current()
        credentials = grpc.ssl_channel_credentials(loaded.authority, loaded.key, loaded.certificate)
        return loaded.generation, credentials

    def _reload_if_changed(self) -> None:
        try:
            stamp = _stamp(self._files)
            if stamp == self._stamp:
                return
            self._loaded = self._load(self._loaded.generation + 1)
        except (OSError, InvalidCertificate) as error:
            problem = str(error)
            if isinstance(error, PermissionError) and error.filename:
                problem += f"; {how_to_allow_reading(error.filename)}"
            logger.error("cannot use the changed TLS files; keeping the previous ones: %s", problem)
            return
        self._stamp = stamp
        logger.info("reloaded the TLS files; new connections use them")

    def _load(self, generation: int) -> TlsContexts:
        stamp = _stamp(self._files)
        certificate, key, authority = map(read_path, _paths(self._files))
        accepting, dialling = self._context(ssl.PROTOCOL_TLS_SERVER), self._context(ssl.PROTOCOL_TLS_CLIENT)
        serving = self._context(ssl.PROTOCOL_TLS_SERVER)
        serving.verify_mode = ssl.CERT_OPTIONAL
        if _stamp(self._files) != stamp:
            raise InvalidCertificate("the TLS files changed while they were being read")
        if problem := why_unusable(key):
            raise InvalidCertificate(problem)
        expires_s = self._check(certificate)
        return TlsContexts(generation, certificate, key, authority, expires_s, accepting, dialling, serving)

    def _context(self, protocol: int) -> ssl.SSLContext:
        context = ssl.SSLContext(protocol)
        context.minimum_version = ssl.TLSVersion.TLSv1_3  # both sides are quorumlog nodes
        context.verify_mode = ssl.CERT_REQUIRED
        context.verify_flags |= ssl.VERIFY_X509_PARTIAL_CHAIN  # the authority may be an intermediate
        context.load_cert_chain(self._files.certificate, self._files.key)
        context.load_verify_locations(self._files.authority)
        return context

    def _check(self, pem: bytes) -> float:
        """Validate this node's own certificate, and return its expiry in Unix seconds.

        Raises InvalidCertificate if it names another identity, or is expired or not yet valid.
        """
        certificate = _parsed(pem)
        try:
            identity = identity_of(self._cluster, certificate)
        except BadIdentity as error:
            raise InvalidCertificate(str(error)) from error
        if identity != Identity(self._node_id, is_node=True):
            raise InvalidCertificate(f"the certificate belongs to {identity}, not to node {self._node_id}")
        now = dt.datetime.now(dt.UTC)
        begins, ends = certificate.not_valid_before_utc, certificate.not_valid_after_utc
        if not begins <= now < ends:
            raise InvalidCertificate(
                f"the certificate is expired or not yet valid: it is valid from {begins} to {ends}"
            )
        level = logging.WARNING if ends - now < _WARN_BEFORE else logging.INFO
        logger.log(level, "the certificate of node %s is valid until %s", self._node_id, ends)
        return ends.timestamp()


def identity_of(cluster: str, certificate: x509.Certificate) -> Identity:
    """Return the client or node that the certificate names. Raises BadIdentity."""
    try:
        names = certificate.extensions.get_extension_for_class(x509.SubjectAlternativeName).value
        uris = names.get_values_for_type(x509.UniformResourceIdentifier)
    except x509.ExtensionNotFound:
        uris = []
    except ValueError as error:
        raise BadIdentity(f"the certificate's extensions cannot be read: {error}") from error
    common_names = certificate.subject.get_attributes_for_oid(NameOID.COMMON_NAME)
    return identify(cluster, uris, str(common_names[0].value) if len(common_names) == 1 else None)


def _parsed(pem: bytes) -> x509.Certificate:
    try:
        return x509.load_pem_x509_certificate(pem)
    except ValueError as error:
        raise InvalidCertificate(str(error)) from error


def _server_configuration(loaded: TlsContexts) -> grpc.ServerCertificateConfiguration:
    return grpc.ssl_server_certificate_configuration(
        [(loaded.key, loaded.certificate)], root_certificates=loaded.authority
    )


def _paths(files: TlsConfig) -> tuple[Path, Path, Path]:
    return files.certificate, files.key, files.authority


def _stamp(files: TlsConfig) -> _Stamp:
    stats = [path.stat() for path in _paths(files)]
    return tuple((stat.st_ino, stat.st_size, stat.st_mtime_ns) for stat in stats)


class CertificateParser:
    """Parses client certificates, and caches their identities."""

    def __init__(self, cluster: str) -> None:
        self._cluster = cluster
        self._read = lru_cache(_PARSED_MAX)(self._parse)

    def principal(self, certificate: bytes, peer: str) -> Principal:
        """Return the identity in a certificate (DER or PEM). Raises Refusal (UNAUTHENTICATED)."""
        try:
            return self._read(certificate)
        except (BadIdentity, ValueError) as error:
            audit("denied", is_denied=True, peer=peer, why=str(error))
            raise Refusal(Reason.UNAUTHENTICATED, str(error)) from error

    def _parse(self, encoded: bytes) -> Principal:
        is_pem = encoded.startswith(b"-----")
        certificate = (x509.load_pem_x509_certificate if is_pem else x509.load_der_x509_certificate)(encoded)
        expires_s = certificate.not_valid_after_utc.timestamp()
        return Principal(identity_of(self._cluster, certificate), expires_s)
