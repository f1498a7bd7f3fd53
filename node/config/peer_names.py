"""`peers = "dns:..."`: the initial members of a cluster, given by their DNS names.

    dns:n{1..3}.example:9651       n1 at n1.example:9651, n2 at n2.example:9651, n3 at n3.example:9651
    dns:quorumlog-headless:9651    pods of a StatefulSet: quorumlog-0 at quorumlog-0.quorumlog-headless:9651,
                                   and so on, three of them, if the node that reads it is quorumlog-1

A member's node id is the first label of its name. Every node therefore knows all names without DNS, which
only supplies a member's current address. If DNS defined the membership, nodes that start while some records
are missing could bootstrap two clusters.

Any other node joins later. It must not count itself as an initial member, or it could bootstrap a cluster
with nodes that do not know it.
"""

from __future__ import annotations

import re
from dataclasses import dataclass
from string import digits
from typing import Final

from quorumlog.node.config.parse import Address, BadValue, parse_members

SCHEME: Final = "dns:"
_PODS: Final = 3  # the number of initial members if only a Kubernetes service is named
_MEMBERS_MAX: Final = 32  # as in raft/membership.py
_EXPECTED: Final = (
    "names such as dns:n{1..3}.example:9651, or a headless service: dns:quorumlog-headless:9651"
)
_LABEL: Final = r"[A-Za-z0-9](?:[A-Za-z0-9-]*[A-Za-z0-9])?"
_DOMAIN: Final = re.compile(rf"{_LABEL}(?:\.{_LABEL})*")
_RANGE: Final = re.compile(rf"([A-Za-z0-9-]*)\{{(\d{{1,9}})\.\.(\d{{1,9}})\}}(?:\.({_DOMAIN.pattern}))?")


@dataclass(frozen=True, slots=True)
class PeerNames:
    """The initial members of a cluster, given by DNS names that consist of `stem`, a number and `domain`.

        dns:n{1..3}.example:9651       n1 at n1.example:9651, n2 at n2.example:9651, n3 at n3.example:9651
        dns:quorumlog-headless:9651    three pods of this node's StatefulSet: quorumlog-0 at
                                       quorumlog-0.quorumlog-headless:9651, and so on

    A member's node id is the first label of its name. Every node therefore knows all names without DNS, which
    only supplies a member's current address. If DNS defined the membership, nodes that start while some
    records are missing could bootstrap two clusters.

    Any other node joins later. It must not count itself as an initial member, or it could bootstrap a cluster
    with nodes that do not know it.
    """

    stem: str | None  # None: the stem of this node's own id
    numbers: tuple[str, ...]  # as text: a range from 01 has leading zeros
    domain: str  # may be empty
    port: int

    def first_members(self, node_id: str) -> dict[str, Address]:
        """Return the initial members' peer addresses by node id. Raises BadValue."""
        stem = self._stem_of(node_id)
        return {stem + number: self._address(stem + number) for number in self.numbers}

    def address_of(self, node_id: str) -> Address:
        """Return the peer address of any node, initial member or not. Raises BadValue."""
        self._stem_of(node_id)
        return self._address(node_id)

    def _stem_of(self, node_id: str) -> str:
        stem = node_id.rstrip(digits) if self.stem is None else self.stem
        if not node_id.startswith(stem) or not node_id.removeprefix(stem).isdigit():
            example = (self.stem or "quorumlog-") + self.numbers[0]
            raise BadValue(f"names that match this node's id ({node_id}), as they would match {example}")
        return stem

    def _address(self, node_id: str) -> Address:
        return Address(f"{node_id}.{self.domain}" if self.domain else node_id, self.port)


def parse_peers(value: object) -> PeerNames | dict[str, Address]:
    """Return the initial members of a cluster: DNS names, or peer addresses by node id."""
    if isinstance(value, str) and value.startswith(SCHEME):
        return _parse_names(value)
    return parse_members(value)


def _parse_names(text: str) -> PeerNames:
    host, _, port = text.removeprefix(SCHEME).rpartition(":")
    if not port.isascii() or not port.isdigit() or not 0 < int(port) <= 65535:
        raise BadValue(_EXPECTED)
    if _DOMAIN.fullmatch(host):
        return PeerNames(None, tuple(map(str, range(_PODS))), host, int(port))
    match = _RANGE.fullmatch(host)
    if match is None:
        raise BadValue(_EXPECTED)
    stem, first, last, domain = match.groups(default="")
    if not 0 <= int(last) - int(first) < _MEMBERS_MAX:
        raise BadValue(f"an ascending range of at most {_MEMBERS_MAX} members")
    numbers = (str(number).zfill(len(first)) for number in range(int(first), int(last) + 1))
    return PeerNames(stem, tuple(numbers), domain, int(port))
