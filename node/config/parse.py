"""Parsers for configuration values: durations, sizes, addresses, names and peers.

Each parser takes a value from TOML or the environment (text, or a TOML number). It returns the typed value,
or raises BadValue, which says what was expected.
"""

from __future__ import annotations

import re
from collections.abc import Iterator
from dataclasses import dataclass, replace
from ipaddress import ip_address
from string import digits
from typing import Final

from quorumlog.proto.grpc_names import join_address, split_address
from quorumlog.proto.units import DURATION, SIZE, duration_us, size_bytes

# A node's name appears in file names, metrics and peer messages, so it must be short and plain.
_NAME = re.compile(r"[A-Za-z0-9][A-Za-z0-9._-]{0,63}")

_WILDCARD_HOSTS = frozenset(("", "0.0.0.0", "::", "*"))

SCHEME: Final = "dns:"
_PODS: Final = 3  # the number of initial members if only a Kubernetes service is named
_MEMBERS_MAX: Final = 32  # as in raft/membership.py
_EXPECTED: Final = (
    "names such as dns:n{1..3}.example:9651, or a headless service: dns:quorumlog-headless:9651"
)
_LABEL: Final = r"[A-Za-z0-9](?:[A-Za-z0-9-]*[A-Za-z0-9])?"
_DOMAIN: Final = re.compile(rf"{_LABEL}(?:\.{_LABEL})*")
_RANGE: Final = re.compile(rf"([A-Za-z0-9-]*)\{{(\d{{1,9}})\.\.(\d{{1,9}})\}}(?:\.({_DOMAIN.pattern}))?")
_HOST: Final = re.compile(r"[a-z0-9_.-]+")
_ORIGIN: Final = re.compile(rf"(https?)://(?:{_HOST.pattern}|\[[0-9a-f:]+\])(?::[1-9][0-9]{{0,4}})?")
_DEFAULT_PORTS: Final = {"http": ":80", "https": ":443"}


class BadValue(ValueError):
    """Raised for an invalid configuration value. `expected` describes what a valid one looks like."""

    def __init__(self, expected: str) -> None:
        super().__init__(f"expected {expected}")
        self.expected = expected


@dataclass(frozen=True, slots=True)
class Address:
    """A TCP address: `host:port`, with an IPv6 host in brackets. Port 0 means any free port."""

    host: str
    port: int

    def __str__(self) -> str:
        return join_address(self.host, self.port)

    @property
    def is_wildcard(self) -> bool:
        """Whether it is a wildcard address, which can be listened on but not advertised."""
        return self.host in _WILDCARD_HOSTS

    @property
    def is_loopback(self) -> bool:
        try:
            return ip_address(self.host).is_loopback
        except ValueError:
            return self.host == "localhost"

    @property
    def is_number(self) -> bool:
        """Whether the host is an IP address, which needs no DNS lookup."""
        try:
            ip_address(self.host)
        except ValueError:
            return False
        return True

    def with_port(self, port: int) -> Address:
        """Return the same host with another port."""
        return replace(self, port=port)


def parse_duration(value: object) -> float:
    """Parse a duration such as `400ms` or `1h30m` into seconds. The unit is required."""
    try:
        return duration_us(str(value)) / 1e6
    except ValueError:
        raise BadValue(DURATION) from None


def parse_size(value: object) -> int:
    """Parse a size such as `64MiB`, or a plain number, into bytes."""
    try:
        return size_bytes(str(value))
    except ValueError:
        raise BadValue(SIZE) from None


def parse_count(value: object) -> int:
    """Parse a non-negative integer."""
    if isinstance(value, str) and value.strip().isascii() and value.strip().isdigit():
        return int(value)
    if isinstance(value, int) and not isinstance(value, bool) and value >= 0:
        return value
    raise BadValue("a whole number")


def parse_rate(value: object) -> int:
    """Parse a number of MB/s, such as `32` or `12.5`, into bytes per second."""
    try:
        rate = size_bytes(f"{value}MB")
    except ValueError:
        raise BadValue("a number of MB/s without a unit, such as 32 or 12.5") from None
    if rate == 0 and re.search("[1-9]", str(value)):  # rounding must not turn the work off
        raise BadValue("0, or at least one byte per second")
    return rate


def parse_text(value: object) -> str:
    """Parse non-empty text without control characters."""
    if isinstance(value, str) and value and value.isprintable():
        return value
    raise BadValue("text")


def parse_name(value: object) -> str:
    """Parse a node or cluster name: 1 to 64 of [A-Za-z0-9._-], starting with a letter or digit."""
    if isinstance(value, str) and _NAME.fullmatch(value):
        return value
    raise BadValue("1 to 64 letters, digits, '.', '_' or '-', beginning with a letter or digit")


def parse_address(value: object) -> Address:
    """Parse `host:port` or `[ipv6]:port`."""
    expected = "an address such as 127.0.0.1:9650 or [::1]:9650"
    if not isinstance(value, str) or not value.isprintable() or " " in value:
        raise BadValue(expected)
    try:
        host, port = split_address(value)
    except ValueError:
        raise BadValue(expected) from None
    if ":" in host and not value.startswith(f"[{host}]"):
        raise BadValue("an IPv6 address in brackets, such as [::1]:9650")
    return Address(host, port)


def parse_addresses(value: object) -> tuple[Address, ...]:
    """Parse a list of addresses, or a comma-separated string."""
    given = value.split(",") if isinstance(value, str) else value
    if not isinstance(given, list) or not given:
        raise BadValue("one or more addresses, such as 127.0.0.1:9092")
    return tuple(parse_address(each.strip() if isinstance(each, str) else each) for each in given)


def parse_hosts(value: object) -> frozenset[str]:
    """Parse a list of host names, or a comma-separated string."""
    expected = "host names such as log.example.com, without a port or a wildcard"
    return frozenset(match[0] for match in _matches(value, _HOST, expected))


def parse_origins(value: object) -> frozenset[str]:
    """Parse a list of web origins, or a comma-separated string, into the form that browsers send."""
    expected = "origins such as https://app.example.com:8443, without a path or a wildcard"
    matches = _matches(value, _ORIGIN, expected)
    return frozenset(match[0].removesuffix(_DEFAULT_PORTS[match[1]]) for match in matches)


def _matches(value: object, pattern: re.Pattern[str], expected: str) -> Iterator[re.Match[str]]:
    items = value.split(",") if isinstance(value, str) else value
    if not isinstance(items, list):
        raise BadValue(expected)
    for item in items:
        if not isinstance(item, str) or not (match := pattern.fullmatch(item.strip().lower())):
            raise BadValue(expected)
        yield match


def parse_switch(value: object) -> bool:
    """Parse a boolean."""
    if isinstance(value, bool | str) and (word := str(value).lower()) in ("true", "false"):
        return word == "true"
    raise BadValue("true or false")


def parse_members(value: object) -> dict[str, Address]:
    """Parse `["n1=host:port", ...]`, or its comma-separated form, into peer addresses by node id."""
    items = value.split(",") if isinstance(value, str) else value
    if not isinstance(items, list):
        raise BadValue('a list such as ["n1=10.0.0.1:9651", "n2=10.0.0.2:9651"]')
    members: dict[str, Address] = {}
    for item in items:
        name, equals, address = item.strip().partition("=") if isinstance(item, str) else ("", "", "")
        if not equals:
            raise BadValue(f"node=host:port for each member, got {item!r}")
        node_id = parse_name(name)
        if node_id in members:
            raise BadValue(f"each member to be listed once, got {node_id} twice")
        members[node_id] = parse_address(address)
    return members


@dataclass(frozen=True, slots=True)
class PeerNames:
    """The initial members of a cluster, given as a pattern of numbered DNS names.

        dns:n{1..3}.example:9651       n1 at n1.example:9651, n2 at n2.example:9651, n3 at n3.example:9651
        dns:quorumlog-headless:9651    three pods of this node's StatefulSet: quorumlog-0 at
                                       quorumlog-0.quorumlog-headless:9651, and so on

    A member's node id is the first label of its DNS name. The pattern alone defines the initial members, and
    DNS only supplies their addresses. Otherwise, nodes that start while some DNS records are missing could
    bootstrap two clusters. A node that is not among the initial members must be added to the cluster later.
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
            raise BadValue(f"a DNS pattern that yields this node's id ({node_id}), not ids like {example}")
        return stem

    def _address(self, node_id: str) -> Address:
        return Address(f"{node_id}.{self.domain}" if self.domain else node_id, self.port)


def parse_peers(value: object) -> PeerNames | dict[str, Address]:
    """Return the initial members of a cluster: DNS names, or peer addresses by node id."""
    if isinstance(value, str) and value.startswith(SCHEME):
        return _parse_names(value)
    return parse_members(value)


def _parse_names(text: str) -> PeerNames:
    try:
        host, port = split_address(text.removeprefix(SCHEME))
    except ValueError:
        raise BadValue(_EXPECTED) from None
    if port == 0:
        raise BadValue(_EXPECTED)
    if _DOMAIN.fullmatch(host):
        return PeerNames(None, tuple(map(str, range(_PODS))), host, port)
    match = _RANGE.fullmatch(host)
    if match is None:
        raise BadValue(_EXPECTED)
    stem, first, last, domain = match.groups(default="")
    if not 0 <= int(last) - int(first) < _MEMBERS_MAX:
        raise BadValue(f"an ascending range of at most {_MEMBERS_MAX} members, such as n{{1..3}}")
    numbers = (str(number).zfill(len(first)) for number in range(int(first), int(last) + 1))
    return PeerNames(stem, tuple(numbers), domain, port)
