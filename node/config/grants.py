"""Access control grants, which come from the replicated log or from a TOML file in this format.

[[grant]]
clients = ["billing", "spiffe://corp/shop"]    # the names in the clients' certificates
roles   = ["produce", "consume"]
topics  = ["orders", "orders.*"]               # * matches any characters; default: all topics
groups  = ["billing"]                          # consumer groups; default: none if `topics` is set, else all
producers = ["billing"]                        # named producers; same default as `groups`
"""

from __future__ import annotations

import re
from collections.abc import Iterable, Mapping, Sequence
from dataclasses import dataclass, field
from functools import lru_cache
from pathlib import Path
from typing import Final, NamedTuple

from quorumlog.proto import entry_pb2
from quorumlog.proto.identity import ROLES, Identity
from quorumlog.proto.text import BadText, toml_of

_FILE_BYTES_MAX = 4 * 1024 * 1024
_KEYS = ("clients", "roles", "topics", "groups", "producers")
_OBJECTS: Final = ("topics", "groups", "producers")
_TOPICS = re.compile(r"[A-Za-z0-9._*-]{1,249}")
_KNOWN_MAX: Final = 10_000  # the number of clients whose grants are cached
_PATTERNS_MAX: Final = 20_000  # the number of cached patterns


class BadTable(ValueError):
    """The file is not a valid table of grants; the message says where and why."""


@dataclass(frozen=True, slots=True)
class Grant:
    """Gives a client roles on the topics, consumer groups and named producers that match its patterns.

    If `topics` is None, the grant covers all topics and cluster-wide calls. An unset `groups` or `producers`
    then means all, and otherwise means none. Taking over a producer name from another client always needs an
    explicit match in `producers`.
    """

    roles: frozenset[str]
    topics: re.Pattern[str] | None = None
    groups: re.Pattern[str] | None = None
    producers: re.Pattern[str] | None = None
    source: str = ""  # where it is defined, for display

    def covers(self, topic: str) -> bool:
        return self.topics is None or self.topics.fullmatch(topic) is not None

    def covers_group(self, group: str) -> bool:
        return self.topics is None if self.groups is None else self.groups.fullmatch(group) is not None

    def covers_producer(self, name: str) -> bool:
        return self.topics is None if self.producers is None else self.producers.fullmatch(name) is not None


# Stands for the roles of another client, whose certificate the node has not seen.
UNSEEN_ROLES: Final = Grant(frozenset(ROLES), source="the roles in its certificate, if it has any")


class Entry(NamedTuple):
    """One access control rule, from the grants file or the log: which clients get which roles."""

    clients: Sequence[str]  # patterns
    roles: frozenset[str]  # built-in roles only
    rights: entry_pb2.Rights
    source: str

    def is_for(self, client: str) -> bool:
        """Return whether this access control rule applies to the client."""
        return any(
            each == client if "*" not in each else pattern((each,)).fullmatch(client) is not None
            for each in self.clients
        )

    def grant(self) -> Grant:
        """Compile this rule's name patterns, and return them as a Grant."""
        objects = {key: tuple(getattr(self.rights, key)) for key in _OBJECTS}
        patterns = {key: pattern(texts) for key, texts in objects.items() if texts}
        return Grant(self.roles, **patterns, source=self.source)


@dataclass(slots=True)
class GrantTable:
    """A list of access control grants. Their name patterns are compiled when a client is looked up."""

    entries: Sequence[Entry] = ()
    _known: dict[str, Sequence[Grant]] = field(default_factory=dict)

    def of(self, client: str) -> Sequence[Grant]:
        found = self._known.get(client)
        if found is None:
            if len(self._known) >= _KNOWN_MAX:
                self._known.clear()
            found = [entry.grant() for entry in self.entries if entry.is_for(client)]
            self._known[client] = found
        return found

    @classmethod
    def agreed(cls, grants: Iterable[entry_pb2.Grant], roles: Iterable[entry_pb2.NamedRole]) -> GrantTable:
        """Return the table of the grants that are stored in the replicated log."""
        named = {role.name: role.rights for role in roles}
        entries = []
        for grant in grants:
            clients, where = [grant.clients], f"grant {grant.grant_id}"
            own = frozenset(role for role in grant.rights.roles if role not in named)
            if own:
                entries.append(Entry(clients, own, grant.rights, where))
            entries += [
                Entry(clients, frozenset(named[role].roles), named[role], f"{where}, role {role}")
                for role in grant.rights.roles
                if role in named
            ]
        return cls(entries)


def granted(client: Identity, in_file: Sequence[Grant] | None, in_log: GrantTable) -> Sequence[Grant]:
    """Return a client's effective grants. `in_file` are those in the node's grants file, if it has one."""
    if in_file is None and not in_log.entries and not client.user_version:
        return (Grant(client.roles, source="the roles in its certificate"),) if client.roles else ()
    return (*(in_file or ()), *in_log.of(client.name))


def why_allowed(grants: Sequence[Grant], client: str, role: str, kind: str, name: str) -> tuple[bool, str]:
    """Return whether the grants allow a client an action, and why.

    `kind` is "topic", "group", "producer", or empty for the whole cluster.
    """
    of_role = [grant for grant in grants if role in grant.roles]
    for grant in of_role:
        covers = {"topic": grant.covers, "group": grant.covers_group, "producer": grant.covers_producer}
        if covers[kind](name) if kind else grant.topics is None:
            return True, grant.source
    if not grants:
        return False, f"no grant applies to {client}"
    if not of_role:
        return False, f"no grant gives {client} the role {role}"
    about = f"{kind} {name}" if kind else "the whole cluster"
    return False, f"{client} has the role {role}, but not for {about}: {', '.join(_sources(of_role))}"


def why_no_topic_matches(patterns: Iterable[str]) -> str:
    """Return the problem with the first pattern that no topic's name can match, or an empty string."""
    for each in patterns:
        if not _TOPICS.fullmatch(each):
            return f"topics: expected letters, digits, '.', '_', '-' and '*', got {each[:249]!r}"
    return ""


@lru_cache(_PATTERNS_MAX)
def pattern(texts: tuple[str, ...]) -> re.Pattern[str]:
    """Return a pattern that matches any of these texts, in which * stands for any characters."""
    return re.compile("|".join(map(_expression, texts)), re.DOTALL)


def _expression(text: str) -> str:
    """Return a regular expression for a glob. It never backtracks, so no name is slow to match."""
    first, *rest = map(re.escape, re.split(r"\*+", text))
    if not rest:
        return first
    *middle, last = rest
    return first + "".join(f"(?>.*?{each})" for each in middle) + f".*{last}"


def load(file: Path) -> GrantTable:
    """Parse a TOML file of access control grants. Raises OSError, BadTable."""
    with file.open("rb") as opened:
        raw = opened.read(_FILE_BYTES_MAX + 1)
    if len(raw) > _FILE_BYTES_MAX:
        raise BadTable(f"the grants file has more than {_FILE_BYTES_MAX} bytes")
    try:
        document = toml_of(raw)
    except BadText as error:
        raise BadTable(f"not a TOML file: {error}") from error
    entries = document.pop("grant", [])
    if document or not isinstance(entries, list):
        raise BadTable(f"expected [[grant]] and nothing else, got {', '.join(document) or entries!r}")
    found = []
    for number, entry in enumerate(entries, 1):
        try:
            found.append(_parsed(entry, f"{file.name}, grant {number}"))
        except BadTable as error:
            raise BadTable(f"grant {number}: {error}") from error
    return GrantTable(found)


def _parsed(entry: object, where: str) -> Entry:
    if not isinstance(entry, dict):
        raise BadTable(f"expected a TOML table for each grant, got {entry!r}")
    for key in entry:
        if key not in _KEYS:
            raise BadTable(f"unknown key {key!r}; valid keys are {', '.join(_KEYS)}")
    clients, roles = _texts(entry, "clients"), _texts(entry, "roles")
    for role in roles:
        if role not in ROLES:
            raise BadTable(f"roles: expected {', '.join(ROLES)}, got {role!r}")
    objects = {key: _texts(entry, key) for key in _OBJECTS if key in entry}
    if problem := why_no_topic_matches(objects.get("topics", ())):
        raise BadTable(problem)
    return Entry(clients, frozenset(roles), entry_pb2.Rights(**objects), where)


def _texts(entry: Mapping[str, object], key: str) -> list[str]:
    value = entry.get(key)
    if not isinstance(value, list) or not value or not all(isinstance(item, str) and item for item in value):
        raise BadTable(f"{key}: expected a list of strings, got {value!r}")
    return value


def _sources(grants: Iterable[Grant]) -> list[str]:
    return [grant.source for grant in grants][:3]
