"""Authorizes a request's caller by its certificate and its grants.

The caller is the client named in the connection's certificate. For a forwarded request it is the client that
the forwarding node names, and the leader checks that client's grants again.

A denied request has no effect. The audit log gets one line for each denial, and for each call that changes
the cluster.

Topic permissions are checked by the request handlers, with `Caller.require`. Streams repeat the check, so a
revoked grant, an expired certificate or a changed password ends a stream at its next message.
"""

from __future__ import annotations

import time
from collections.abc import Sequence
from dataclasses import dataclass
from typing import Final, NoReturn

from quorumlog.node.base.refusal import Refusal
from quorumlog.node.config.grants import Grant
from quorumlog.node.logs.audit import audit
from quorumlog.node.security.grants import Grants
from quorumlog.proto.identity import ADMIN, CONSUME, Identity
from quorumlog.proto.methods import Method, Permission, Scope
from quorumlog.proto.pipeline import PIPELINE
from quorumlog.proto.reason import Reason

# Kafka requests that both members and operators send. Their handlers audit those of operators.
KAFKA_OFFSET_COMMIT: Final = "/kafka/OffsetCommit"
KAFKA_LEAVE_GROUP: Final = "/kafka/LeaveGroup"

# By RPC method, Kafka request and HTTP path. Anything that is not listed is denied.
PERMISSIONS: Final[dict[str, Permission]] = {
    **{method.value: method.permission for method in Method},
    KAFKA_OFFSET_COMMIT: Permission(Scope.ROLE, frozenset({CONSUME, ADMIN})),
    KAFKA_LEAVE_GROUP: Permission(Scope.ROLE, frozenset({CONSUME, ADMIN})),
    PIPELINE: Permission(Scope.OPEN, nodes=True),  # its handler admits only members
    # For container health probes, with any certificate.
    "/grpc.health.v1.Health/Check": Permission(Scope.OPEN, nodes=True),
    "/grpc.health.v1.Health/Watch": Permission(Scope.OPEN, nodes=True),
    "/grpc.health.v1.Health/List": Permission(Scope.OPEN, nodes=True),
    "/grpc.reflection.v1alpha.ServerReflection/ServerReflectionInfo": Permission(Scope.ROLE),
    # HTTP. Probes and scrapers have no certificate.
    "GET /": Permission(Scope.PUBLIC),
    "GET /page/{file}": Permission(Scope.PUBLIC),
    "GET /livez": Permission(Scope.PUBLIC),
    "GET /healthz": Permission(Scope.PUBLIC),
    "GET /readyz": Permission(Scope.PUBLIC),
    "GET /readyz/{check}": Permission(Scope.PUBLIC),
    "GET /version": Permission(Scope.PUBLIC),
    "GET /status": Permission(Scope.PUBLIC),
    "GET /metrics": Permission(Scope.PUBLIC),
    "GET /whoami": Permission(Scope.PUBLIC),
    "GET /history": Permission(Scope.PUBLIC),
    "GET /events": Permission(Scope.PUBLIC),
    "GET /topics": Permission(Scope.PUBLIC),
    "GET /topics/{topic}": Permission(Scope.TOPIC),
    "GET /topics/{topic}/history": Permission(Scope.TOPIC),
    "GET /topics/{topic}/records": Permission(Scope.TOPIC, frozenset({CONSUME})),
    "GET /topics/{topic}/records/{partition}/{offset}": Permission(Scope.TOPIC, frozenset({CONSUME})),
    "GET /topics/{topic}/tail": Permission(Scope.TOPIC, frozenset({CONSUME})),
    "GET /groups": Permission(Scope.PUBLIC, Method.LIST_GROUPS.permission.roles),
    "GET /group": Method.DESCRIBE_GROUP.permission,
}


@dataclass(frozen=True, slots=True)
class Principal:
    """An authenticated client or node, and when its credentials expire, in Unix seconds."""

    identity: Identity
    expires_s: float


class Access:
    """Checks what the authenticated caller of one request may do, and writes denials to the audit log."""

    __slots__ = ("_grants", "_method", "_peer", "_permission", "_principal", "_via", "identity")

    def __init__(
        self, method: str, principal: Principal, peer: str, grants: Grants, forwarded: Identity | None
    ) -> None:
        self._method = method
        self._permission: Permission | None = PERMISSIONS.get(method)
        self._principal = principal
        self._grants = grants
        self._peer = peer
        self._via = principal.identity if forwarded is not None else None
        self.identity = forwarded or principal.identity

    def admit(self) -> None:
        """Check that the caller may call this RPC method, and audit the call. Raises Refusal."""
        self.check_method()
        if self._permission is not None and self._permission.is_audited:
            self._log("called")

    def check_method(self) -> None:
        """Raise Refusal unless the caller may call the method."""
        permission = self._permission
        self.check_fresh()
        if permission is None:
            self.deny("no role allows calling this method")
        elif self.identity.is_node:
            if not permission.nodes:
                self.deny("a node may call this method only on behalf of a client")
        elif permission.nodes and not self._grants.are_known:
            pass  # status must be available even when the cluster has lost quorum
        elif not self._has_grant(permission):
            roles = " or ".join(sorted(permission.roles))
            where = " for all topics" if permission.scope is Scope.CLUSTER else ""
            self.deny(f"{roles} is not granted{where}")

    def require(self, topic: str) -> None:
        self.check_fresh()
        if not self.sees(topic):
            assert self._permission is not None, "admit() must be called before permissions are checked"
            self.deny(f"{' or '.join(sorted(self._permission.roles))} is not granted", topic)
        self._log_object(topic)

    def sees(self, topic: str) -> bool:
        assert self._permission is not None, "admit() must be called before permissions are checked"
        roles = self._permission.roles
        return any(grant.roles & roles and grant.covers(topic) for grant in self._grants.of(self.identity))

    def require_group(self, group: str) -> None:
        self.check_fresh()
        if not self.sees_group(group):
            self.deny("none of the client's grants lists this group in `groups`", group=group)
        self._log_object(group)

    def sees_group(self, group: str) -> bool:
        assert self._permission is not None, "admit() must be called before permissions are checked"
        roles = self._permission.roles
        return any(
            grant.roles & roles and grant.covers_group(group) for grant in self._grants.of(self.identity)
        )

    def require_producer(self, name: str) -> bool:
        self.check_fresh()
        assert self._permission is not None, "admit() must be called before permissions are checked"
        roles = self._permission.roles
        grants = [grant for grant in self._grants.of(self.identity) if grant.roles & roles]
        if not any(grant.covers_producer(name) for grant in grants):
            self.deny("none of the client's grants lists this producer name in `producers`", producer=name)
        return any(grant.producers is not None and grant.covers_producer(name) for grant in grants)

    def grants_of(self, client: str) -> Sequence[Grant]:
        if client == self.identity.name:
            return self._grants.of(self.identity)
        return self._grants.of_absent(client)

    def grants_in_file(self) -> Sequence[Grant] | None:
        return self._grants.in_file(self.identity)

    def calling(self, method: str) -> Access:
        return Access(
            method, self._principal, self._peer, self._grants, None if self._via is None else self.identity
        )

    def on_behalf_of(self, client: Identity, method: str) -> Access:
        """Return the permissions of a client whose call this caller, a member, has forwarded."""
        return Access(method, self._principal, self._peer, self._grants, client)

    def check_fresh(self) -> None:
        """Raise Refusal if the connection's certificate has expired, or the password has changed."""
        if version := self.identity.user_version:
            user = self._grants.user(self.identity.name)
            if user is None or user.version != version:
                problem = f"the password or token of {self.identity} is no longer valid"
                self._log("denied", problem)
                raise Refusal(Reason.UNAUTHENTICATED, problem)
        if time.time() >= self._principal.expires_s:
            kind = "token" if self._principal.identity.user_version else "certificate"
            problem = f"the {kind} of {self._principal.identity} has expired"
            self._log("denied", problem)
            raise Refusal(Reason.UNAUTHENTICATED, problem)

    def _has_grant(self, permission: Permission) -> bool:
        if permission.scope is Scope.OPEN:
            return True
        everywhere = permission.scope is Scope.CLUSTER
        return any(
            grant.roles & permission.roles and not (everywhere and grant.topics is not None)
            for grant in self._grants.of(self.identity)
        )

    def deny(self, why: str, topic: str = "", group: str = "", producer: str = "") -> NoReturn:
        """Log the denial and raise Refusal (PERMISSION_DENIED)."""
        self._log("denied", why, topic or group or producer)
        objects = {"topic": topic, "group": group, "producer": producer}
        about = "".join(f" on {kind} {name[:249]!r}" for kind, name in objects.items() if name)
        called = self._method if self._method.startswith("GET ") else self._method.rpartition("/")[2]
        problem = f"{self.identity} may not call {called}{about}: {why}{self._advice()}"
        raise Refusal(Reason.PERMISSION_DENIED, problem, client=self.identity.name)

    def _advice(self) -> str:
        """Return how to give access to a certificate without roles, in a cluster without grants."""
        who = self.identity
        if who.is_node or who.roles or who.user_version or self._grants.are_defined:
            return ""
        return (
            "; its certificate names no role, and the cluster has no grants: issue a certificate with roles "
            "(`quorumlog certs client NAME --role ROLE`), or list the client in the file authorization.grants"
        )

    def _log_object(self, name: str) -> None:
        """Write the topic or group that a request names to the audit log, if its method is audited."""
        if self._permission is not None and self._permission.is_audited:
            self._log("requested", name=name)

    def _log(self, event: str, why: str = "", name: str = "") -> None:
        audit(
            event,
            is_denied=event == "denied",
            caller=str(self.identity),
            via=str(self._via or ""),
            peer=self._peer,
            method=self._method,
            name=name[:249],
            why=why,
        )
