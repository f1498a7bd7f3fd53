"""The identity in a connection's certificate."""

from __future__ import annotations

from functools import lru_cache

from cryptography import x509

from quorumlog.node.logs.audit import audit
from quorumlog.node.raft_group.refusal import Refusal
from quorumlog.node.security.access import Principal
from quorumlog.node.security.tls import identity_of
from quorumlog.proto.identity import BadIdentity
from quorumlog.proto.reason import Reason

_PARSED_MAX = 1024  # one per connected client, plus some recent ones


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
