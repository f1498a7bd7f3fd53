"""Authentication and authorization of HTTP requests.

Without TLS everything is allowed, except on a port that must hide records (config/exposure.py): there, every
caller has only the role `describe`. With TLS a client certificate is optional, because health probes have
none, but a caller without one sees no topics. A caller with a certificate is authorized like a gRPC client:
security/access.py lists the permission that each path requires.
"""

from __future__ import annotations

from collections.abc import Sequence
from typing import Final

from quorumlog.node.base.refusal import Refusal
from quorumlog.node.config.grants import Grant
from quorumlog.node.requests.call import ANYONE, Anyone, Caller
from quorumlog.node.requests.outcomes import Writes
from quorumlog.node.security.access import PERMISSIONS, Access
from quorumlog.node.security.grants import Grants
from quorumlog.node.security.tls import CertificateParser
from quorumlog.proto.identity import DESCRIBE
from quorumlog.proto.methods import Scope
from quorumlog.proto.reason import Reason

_WAIT_S: Final = 2.0  # for a majority to confirm that a topic does not exist
_SHARE_BYTES: Final = 256 * 1024


class Unauthenticated:
    """Represents the caller of a request without a certificate. It has access to no topic or group."""

    identity: Final = None

    def require(self, topic: str) -> None:
        raise Refusal(Reason.UNAUTHENTICATED, "a client certificate is required to see topics")

    def sees(self, topic: str) -> bool:
        return False

    def require_group(self, group: str) -> None:
        self.require(group)

    def sees_group(self, group: str) -> bool:
        return False

    def require_producer(self, name: str) -> bool:
        self.require(name)
        return False

    def grants_of(self, client: str) -> Sequence[Grant]:
        return ()

    def grants_in_file(self) -> None:
        """Return None, because an unauthenticated caller has no grants."""

    def check_fresh(self) -> None:
        """Skip the check for expired credentials, because this caller has none."""

    def admit(self) -> None:
        self.require("")

    def calling(self, method: str) -> Caller:
        return self


UNAUTHENTICATED_CALLER: Final = Unauthenticated()


class Monitor(Anyone):
    """An anonymous caller with the role `describe`, which sees topics and groups but nothing of records."""

    def __init__(self, method: str) -> None:
        self._is_allowed = DESCRIBE in PERMISSIONS[method].roles

    def admit(self) -> None:
        if not self._is_allowed:
            problem = "this port is beyond loopback and has no TLS, so it returns no records"
            raise Refusal(Reason.PERMISSION_DENIED, f"{problem}: turn on TLS, or set http.records")

    def require(self, topic: str) -> None:
        self.admit()

    def sees(self, topic: str) -> bool:
        return self._is_allowed

    def require_group(self, group: str) -> None:
        self.admit()

    def sees_group(self, group: str) -> bool:
        return self._is_allowed

    def calling(self, method: str) -> Caller:
        return Monitor(method)


class Viewers:
    """Identifies and admits the caller of each request."""

    def __init__(self, cluster: str, grants: Grants, *, tls: bool, hides_records: bool = False) -> None:
        self._hides_records = hides_records
        self._grants = grants
        self._tls = tls
        self._certificate_parser = CertificateParser(cluster)

    def of(self, method: str, certificate: bytes | None, peer: str) -> Caller:
        """Return the caller with this certificate (DER, or None), with its permissions for `method`.

        Raises Refusal if it may not call the method, or if the certificate has expired or has no identity.
        """
        is_public = PERMISSIONS[method].scope is Scope.PUBLIC
        if self._hides_records:
            (monitor := Monitor(method)).admit()
            return monitor
        if not self._tls:
            return ANYONE
        if certificate is None:
            if not is_public:
                UNAUTHENTICATED_CALLER.admit()
            return UNAUTHENTICATED_CALLER
        principal = self._certificate_parser.principal(certificate, peer)
        access = Access(method, principal, peer, self._grants, None)
        if not is_public:
            access.admit()
            return access
        if principal.identity.is_node:
            return UNAUTHENTICATED_CALLER  # nodes need no access to topics over HTTP
        access.check_fresh()
        if not self._grants.are_known and not self._grants.in_file(principal.identity):
            return UNAUTHENTICATED_CALLER  # the other metrics matter most while there is no leader
        return access


class HttpCall:
    """Adapts an HTTP request to the Call interface, so that it can use the same handlers as gRPC."""

    may_forward: Final = False

    def __init__(self, caller: Caller) -> None:
        self.caller = caller
        self.owner = "http" if caller.identity is None else caller.identity.name
        self.writes = Writes()

    def time_left_s(self, default_s: float) -> float:
        """Return a short timeout, to keep the status page responsive."""
        return min(default_s, _WAIT_S)

    def share(self) -> int:
        return _SHARE_BYTES

    async def reserve(self, size: int) -> None:
        """Reserve no response buffer space, because HttpConnection already limits unsent data."""
