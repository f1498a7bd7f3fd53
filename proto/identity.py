"""The identity in a certificate: URIs among its subject alternative names.

    quorumlog://<cluster>/node/<node id>       a member of the cluster: may open a session on the peer port
    quorumlog://<cluster>/client/<name>        a client
    quorumlog://<cluster>/role/<role>          a role of that client, if nodes have no table of grants

`quorumlog certs` writes them, nodes read them. A certificate identifies one node or one client of one
cluster; one that contradicts itself is refused. A certificate without these URIs identifies a client,
never a node. The client's name is then the certificate's single URI (spiffe://...), or else its common name.
"""

from __future__ import annotations

import re
from collections.abc import Iterable
from dataclasses import dataclass
from typing import Final

SCHEME: Final = "quorumlog"

PRODUCE: Final = "produce"
CONSUME: Final = "consume"
ADMIN: Final = "admin"
REDACT: Final = "redact"
DESCRIBE: Final = "describe"
ROLES: Final = (PRODUCE, CONSUME, ADMIN, REDACT, DESCRIBE)

_NAME = re.compile(r"[A-Za-z0-9][A-Za-z0-9._-]{0,63}")  # of clusters, nodes and clients
_URI = re.compile(rf"{SCHEME}://([^/]*)/([a-z]+)/(.*)", re.DOTALL)
_FOREIGN_NAME_LENGTH_MAX = 512


class BadIdentity(ValueError):
    """The certificate names no node or client of this cluster; the message says why."""


@dataclass(frozen=True, slots=True)
class Identity:
    """The node or client that a certificate names. `roles` are the roles listed in the certificate."""

    name: str
    is_node: bool = False
    roles: frozenset[str] = frozenset()
    user_version: int = 0  # version of the user who signed in with a password; 0 for a certificate

    def __str__(self) -> str:
        return f"node {self.name}" if self.is_node else self.name


AUDIT_TOPIC: Final = "_audit"
# Nodes write the audit topic under this identity. No certificate or user can have its role.
AUDIT: Final = "audit"
AUDITOR: Final = Identity("the audit log", roles=frozenset((AUDIT,)))


def is_name(text: str) -> bool:
    """Return whether `text` can name a cluster, a node or a client."""
    return _NAME.fullmatch(text) is not None


def node_uri(cluster: str, node_id: str) -> str:
    """Return the URI that marks a node's certificate."""
    return _uri(cluster, "node", node_id)


def client_uri(cluster: str, name: str) -> str:
    """Return the URI that names a client."""
    return _uri(cluster, "client", name)


def role_uri(cluster: str, role: str) -> str:
    """Return the URI that gives a client's certificate a role."""
    assert role in ROLES, role
    return _uri(cluster, "role", role)


def identify(cluster: str, uris: Iterable[str], common_name: str | None = None) -> Identity:
    """Return the identity in a certificate with these subject alternative URIs. Raises BadIdentity."""
    uris = list(uris)
    ours = [uri for uri in uris if uri.startswith(f"{SCHEME}:")]
    if ours:
        return _ours(cluster, ours)
    if len(uris) > 1:
        raise BadIdentity("the certificate has several URIs, so the client's name is ambiguous")
    name = uris[0] if uris else common_name
    if not name:
        raise BadIdentity("the certificate has neither a URI nor a common name")
    # The name appears unescaped in logs and tables.
    if not name.isprintable() or len(name) > _FOREIGN_NAME_LENGTH_MAX:
        raise BadIdentity("the certificate's name is not printable, or too long")
    return Identity(name)


def _uri(cluster: str, kind: str, name: str) -> str:
    assert is_name(cluster), cluster
    assert is_name(name), name
    return f"{SCHEME}://{cluster}/{kind}/{name}"


def _ours(cluster: str, uris: list[str]) -> Identity:
    names: dict[str, list[str]] = {"node": [], "client": [], "role": []}
    for uri in uris:
        match = _URI.fullmatch(uri)
        if match is None or match[2] not in names or not is_name(match[3]):
            raise BadIdentity(f"the certificate has an unrecognized URI: {uri[:100]!r}")
        if match[1] != cluster:
            raise BadIdentity(f"the certificate belongs to cluster {match[1][:64]!r}")
        names[match[2]].append(match[3])
    holders = names["node"] + names["client"]
    if len(holders) != 1 or (names["node"] and names["role"]):
        raise BadIdentity("the certificate must name one node, or one client and its roles")
    if not set(names["role"]) <= set(ROLES):
        raise BadIdentity(f"the certificate names unknown roles: {names['role']}")
    return Identity(holders[0], bool(names["node"]), frozenset(names["role"]))
