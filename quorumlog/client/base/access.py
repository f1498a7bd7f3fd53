"""Values that say what clients may do."""

from __future__ import annotations

from collections.abc import Iterable
from dataclasses import dataclass

from quorumlog.client.base.arguments import texts
from quorumlog.client.base.errors import InvalidRequest
from quorumlog.proto import entry_pb2, service_pb2


@dataclass(frozen=True, slots=True)
class Rights:
    """Roles, and what they are for. Patterns: * stands for any characters."""

    roles: tuple[str, ...]  #: produce, consume, admin, redact; in a grant also those that were made
    topics: tuple[str, ...] = ()  #: none: all topics, and the whole cluster
    groups: tuple[str, ...] = ()  #: none: all groups if `topics` has none, else no group
    producers: tuple[str, ...] = ()  #: the same for names of producers


@dataclass(frozen=True, slots=True)
class Grant:
    """Rights that some clients have."""

    grant_id: int
    clients: str  #: a pattern for the names in their certificates
    rights: Rights


@dataclass(frozen=True, slots=True)
class User:
    """A client that signs in with a password or a token."""

    name: str
    mechanisms: tuple[str, ...]  #: of its verifiers: SCRAM-SHA-256, SCRAM-SHA-512
    changed_ms: int  #: when its password or token was set
    expires_ms: int = 0  #: when its token stops working; 0: never


@dataclass(frozen=True, slots=True)
class AccessCheck:
    """Whether a client may do something."""

    client: str  #: empty: nodes do not know their clients, since there is no TLS
    allowed: bool
    reason: str
    roles: tuple[str, ...] = ()  #: that it has for anything, if no role was asked for


def wire_rights(
    roles: Iterable[str],
    topics: Iterable[str] | None,
    groups: Iterable[str] | None,
    producers: Iterable[str] | None,
) -> entry_pb2.Rights:
    """Return the message. Raises WrongType, InvalidRequest if there are none: that would mean all of them."""
    given = {"roles": roles, "topics": topics, "groups": groups, "producers": producers}
    checked = {name: texts(name, value) for name, value in given.items() if value is not None}
    for name, value in checked.items():
        if not value:
            raise InvalidRequest(f"{name}: expected at least one; leave it out for all")
    return entry_pb2.Rights(**checked)


def grants_of(message: service_pb2.DescribeAccessResponse) -> tuple[Grant, ...]:
    """Return the values for a message."""
    return tuple(Grant(each.grant_id, each.clients, _rights(each.rights)) for each in message.grants)


def roles_of(message: service_pb2.DescribeAccessResponse) -> dict[str, Rights]:
    """Return the values for a message."""
    return {each.name: _rights(each.rights) for each in message.roles}


def _rights(message: entry_pb2.Rights) -> Rights:
    return Rights(
        tuple(message.roles), tuple(message.topics), tuple(message.groups), tuple(message.producers)
    )
