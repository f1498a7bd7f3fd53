"""Generates the tables of API keys and topic configs in docs/reference/kafka.md."""

from __future__ import annotations

import textwrap

from quorumlog.node.kafka.apis import APIS, Api
from quorumlog.node.kafka.topic_configs import CONFIGS, TIERING, TIMESTAMP_TYPE
from quorumlog.node.security.access import PERMISSIONS
from quorumlog.proto.identity import ROLES
from quorumlog.proto.methods import Scope
from tools.generate import DOCS, Files, with_sections

PAGE = DOCS / "reference" / "kafka.md"
_WIDTH = 125


def _key_row(api: Api) -> str:
    versions = f"{api.lowest} to {api.highest}" if api.highest > api.lowest else api.lowest
    return f"| {api.key} | {api.name} | {versions} | {_roles(api)} |"


def _roles(api: Api) -> str:
    if api.permission is None:
        return "none"
    permission = PERMISSIONS[api.permission]
    if permission.roles == set(ROLES):
        return "any"
    roles = " or ".join(f"`{role}`" for role in sorted(permission.roles))
    return f"{roles}, for all topics" if permission.scope is Scope.CLUSTER else roles


def files() -> Files:
    """Yield the page with fresh tables."""
    keys = [_key_row(APIS[key]) for key in sorted(APIS)]
    configs = [
        f"| `{name}` | `{each.default}` | `{each.setting}` |"
        for name, each in CONFIGS.items()
        if each.setting
    ]
    inert = ", ".join(
        f"`{name}`"
        for name in sorted(CONFIGS)
        if not CONFIGS[name].setting and name not in (TIMESTAMP_TYPE, *TIERING)
    )
    sections = {
        "keys": "\n".join(["| Key | Name | Versions | Role |", "|---|---|---|---|", *keys]),
        "configs": "\n".join(["| Config | Default | Topic setting |", "|---|---|---|", *configs]),
        "inert configs": textwrap.fill(f"{inert}.", _WIDTH),
    }
    yield PAGE, with_sections(PAGE.read_text(), {name: f"\n{text}\n\n" for name, text in sections.items()})
