"""Profiles: connection settings under a name, and their format in profiles.toml. No I/O.

use = "prod"

[profile.prod]
servers = "a:9650,b:9650"
ca = "/etc/quorumlog/ca.pem"
cert = "/etc/quorumlog/me.pem"
cert_key = "/etc/quorumlog/me.key"
cluster = "orders"
"""

from __future__ import annotations

import difflib
import re
from collections.abc import Mapping
from dataclasses import asdict, dataclass, field, fields, replace
from typing import Any

import tomli_w

from quorumlog.client.base.errors import UnknownOption
from quorumlog.proto.text import toml_of

_NAME = re.compile(r"[A-Za-z0-9][A-Za-z0-9._-]{0,63}")
_HEAD = "# Written by `quorumlog profile`, which removes comments.\n"


@dataclass(frozen=True, slots=True)
class Profile:
    """The connection settings of a cluster. Unset fields are None."""

    servers: str | None = None
    ca: str | None = None
    cert: str | None = None
    cert_key: str | None = None
    cluster: str | None = None  # the name that the cluster must have
    user: str | None = None
    password_file: str | None = None  # a profile never holds a secret itself
    token_file: str | None = None
    no_discovery: bool | None = None


@dataclass(frozen=True, slots=True)
class Profiles:
    """All profiles. `in_use` is the name of the active one, or empty."""

    by_name: Mapping[str, Profile] = field(default_factory=dict)
    in_use: str = ""

    def get(self, name: str) -> Profile:
        """Return the named profile. If there is none, raise UnknownOption, which suggests a similar name."""
        if name in self.by_name:
            return self.by_name[name]
        near = difflib.get_close_matches(name, self.by_name, n=1)
        suggestion = f"; did you mean {near[0]}?" if near else ""
        raise UnknownOption(
            f"unknown profile {name!r}{suggestion}",
            hint="list the profiles: quorumlog profile ls; create one: quorumlog profile create NAME -s ...",
        )

    def with_one(self, name: str, profile: Profile) -> Profiles:
        """Return a copy with a profile added or replaced. The first becomes active. Raises UnknownOption."""
        if not _NAME.fullmatch(name):
            raise UnknownOption(
                f"profile: expected a name of 1 to 64 letters, digits, '.', '_' or '-'; got {name!r}"
            )
        return Profiles({**self.by_name, name: profile}, self.in_use if self.by_name else name)

    def without(self, name: str) -> Profiles:
        """Return a copy without a profile. If it was active, none is afterwards. Raises UnknownOption."""
        self.get(name)
        left = {each: profile for each, profile in self.by_name.items() if each != name}
        return Profiles(left, "" if self.in_use == name else self.in_use)

    def using(self, name: str) -> Profiles:
        """Return a copy with another active profile, or none if `name` is empty. Raises UnknownOption."""
        if name:
            self.get(name)
        return replace(self, in_use=name)


def parse_profiles(saved: bytes) -> Profiles:
    """Parse the content of profiles.toml. Raises ValueError, with a message for the user."""
    content = toml_of(saved)
    in_use, tables = content.pop("use", ""), content.pop("profile", {})
    if content:
        raise ValueError(f"expected `use` and `[profile.NAME]`, got {next(iter(content))!r}")
    if not isinstance(in_use, str) or not isinstance(tables, dict):
        raise ValueError("expected a name for `use`, and a [profile.NAME] section for each profile")
    return Profiles({name: _profile(name, table) for name, table in tables.items()}, in_use)


def profiles_text(profiles: Profiles) -> str:
    """Serialize the profiles as the content of profiles.toml."""
    tables = {
        name: {key: value for key, value in asdict(profile).items() if value is not None}
        for name, profile in profiles.by_name.items()
    }
    return _HEAD + tomli_w.dumps(({"use": profiles.in_use} if profiles.in_use else {}) | {"profile": tables})


def _profile(name: str, table: Any) -> Profile:
    known = [each.name for each in fields(Profile)]
    if not isinstance(table, dict):
        raise ValueError(f"profile.{name}: expected a TOML table")
    for key, value in table.items():
        if key not in known:
            raise ValueError(f"profile.{name}: expected {', '.join(known)}; got {key!r}")
        kind, expected = (bool, "true or false") if key == "no_discovery" else (str, "a string")
        if not isinstance(value, kind):
            raise ValueError(f"profile.{name}.{key}: expected {expected}, got {value!r}")
    return Profile(**table)
