"""The value types of access control: grants (ACL entries), rights and users."""

from __future__ import annotations

from collections.abc import Iterable
from dataclasses import dataclass

from quorumlog.client.base.arguments import texts
from quorumlog.client.base.errors import InvalidRequest
from quorumlog.proto import entry_pb2, service_pb2


@dataclass(frozen=True, slots=True)
class Rights:
    """A set of roles and the resources they apply to. In a pattern, * matches any characters."""

    #: "produce", "consume", "admin", "redact" or "describe"; in a grant, also custom roles.
    roles: tuple[str, ...]
    topics: tuple[str, ...] = ()  #: Empty means all topics and the whole cluster.
    groups: tuple[str, ...] = ()  #: Empty means all groups if `topics` is empty, and otherwise none.
    producers: tuple[str, ...] = ()  #: Names of producers; empty has the same meaning as in `groups`.


@dataclass(frozen=True, slots=True)
class Grant:
    """An ACL entry: the rights of the clients that match a pattern."""

    grant_id: int
    clients: str  #: A pattern for user names and the names in client certificates.
    rights: Rights


@dataclass(frozen=True, slots=True)
class User:
    """A client identity that authenticates with a password or a token."""

    name: str
    mechanisms: tuple[str, ...]  #: The mechanisms with a stored verifier: SCRAM-SHA-256, SCRAM-SHA-512.
    changed_ms: int  #: When the password or token was set, in milliseconds since the Unix epoch.
    expires_ms: int = 0  #: When the token expires; 0 means never.


@dataclass(frozen=True, slots=True)
class AccessCheck:
    """The result of check_access(): whether a client has a permission, and why."""

    client: str  #: The client's name; empty without TLS, where nodes cannot identify clients.
    allowed: bool
    reason: str
    roles: tuple[str, ...] = ()  #: The client's roles for any resource, if the check named no role.


def wire_rights(
    roles: Iterable[str],
    topics: Iterable[str] | None,
    groups: Iterable[str] | None,
    producers: Iterable[str] | None,
) -> entry_pb2.Rights:
    """Build a protobuf Rights message. Rejects an empty list, which the cluster would read as "all"."""
    given = {"roles": roles, "topics": topics, "groups": groups, "producers": producers}
    checked = {name: texts(name, value) for name, value in given.items() if value is not None}
    for name, value in checked.items():
        if not value:
            raise InvalidRequest(f"{name}: expected at least one item; omit the argument to allow all")
    return entry_pb2.Rights(**checked)


def grants_of(message: service_pb2.DescribeAccessResponse) -> tuple[Grant, ...]:
    """Convert the grants in a protobuf message."""
    return tuple(Grant(each.grant_id, each.clients, _rights(each.rights)) for each in message.grants)


def roles_of(message: service_pb2.DescribeAccessResponse) -> dict[str, Rights]:
    """Convert the custom roles in a protobuf message."""
    return {each.name: _rights(each.rights) for each in message.roles}


def _rights(message: entry_pb2.Rights) -> Rights:
    return Rights(
        tuple(message.roles), tuple(message.topics), tuple(message.groups), tuple(message.producers)
    )
