"""Viewers: who asks over HTTP, and which topics the node may show.

Without TLS everyone sees everything, as over gRPC. With it, HTTP does not demand a certificate, since probes
have none: a viewer without one sees no topics. The node judges a viewer with one as it judges gRPC calls:
by the path's row in the table of permissions.
"""

from __future__ import annotations

from collections.abc import Sequence
from typing import Final

from quorumlog.node.config.grants import Grant
from quorumlog.node.raft_group.refusal import Refusal
from quorumlog.node.security.access import PERMISSIONS, Access
from quorumlog.node.security.certified import CertificateParser
from quorumlog.node.security.grants import Grants
from quorumlog.node.service.call import ANYONE, Caller
from quorumlog.proto.methods import Scope
from quorumlog.proto.reason import Reason


class Unauthenticated:
    """The caller without a certificate: sees no topic."""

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
        """See Caller."""

    def check_fresh(self) -> None:
        """See Caller."""

    def admit(self) -> None:
        self.require("")

    def calling(self, method: str) -> Caller:
        return self


UNAUTHENTICATED_CALLER: Final = Unauthenticated()


class Viewers:
    """Identifies and admits the caller of each request."""

    def __init__(self, cluster: str, grants: Grants, *, tls: bool) -> None:
        self._grants = grants
        self._tls = tls
        self._certificate_parser = CertificateParser(cluster)

    def of(self, method: str, certificate: bytes | None, peer: str) -> Caller:
        """Return the viewer with this certificate (DER), or without one, as `method` judges it.

        Raises Refusal if the viewer may not call the method, or the certificate has expired or names no one.
        """
        is_public = PERMISSIONS[method].scope is Scope.PUBLIC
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
            return UNAUTHENTICATED_CALLER  # nodes have nothing to look for here
        access.check_fresh()
        if not self._grants.are_known and not self._grants.in_file(principal.identity):
            return UNAUTHENTICATED_CALLER  # the rest of the metrics is needed most while there is no leader
        return access
