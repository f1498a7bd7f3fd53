"""The options and table columns for the permissions of grants and roles."""

from __future__ import annotations

from collections.abc import Sequence
from typing import TYPE_CHECKING, Any

import click

from quorumlog.command.shell.completions import complete_topics
from quorumlog.command.shell.options import Options
from quorumlog.proto import identity

if TYPE_CHECKING:
    from quorumlog.client.base.access import Rights

BUILT_IN = frozenset(identity.ROLES)
ROLES = click.argument("roles", metavar="ROLES")
TOPICS = click.option(
    "--topics",
    metavar="NAME,...",
    multiple=True,
    shell_complete=complete_topics,
    help="limit to these topics; * is a wildcard (default: all topics, and the cluster itself)",
)
GROUPS = click.option(
    "--groups",
    metavar="NAME,...",
    multiple=True,
    help="limit to these consumer groups (default: all; with --topics, none)",
)
PRODUCERS = click.option(
    "--producers",
    metavar="NAME,...",
    multiple=True,
    help="limit to these producer names (default: all; with --topics, none)",
)


def rights_of(options: Options) -> dict[str, Any]:
    """Return the permissions in the options as keyword arguments for the client."""
    return {
        "roles": _split([options.roles]),
        "topics": _split(options.topics),
        "groups": _split(options.groups),
        "producers": _split(options.producers),
    }


def columns(rights: Rights) -> list[str]:
    """Return the cells for a table: roles, topics, groups, producers."""
    if any(role not in BUILT_IN for role in rights.roles):  # see `role ls` for what a named role covers
        everything = (
            "as in the role" if BUILT_IN.isdisjoint(rights.roles) else "all; named roles: as in the role"
        )
    else:
        everything = "all"
    usual = "-" if rights.topics else everything
    cells = (rights.groups, rights.producers)
    return [
        ",".join(rights.roles),
        ",".join(rights.topics) or everything,
        *(",".join(each) or usual for each in cells),
    ]


def _split(texts: Sequence[str]) -> list[str] | None:
    """Split comma-separated names. An empty value, such as an unset variable, gives [], which is rejected."""
    names = [[each.strip() for each in text.split(",") if each.strip()] for text in texts]
    return ([] if [] in names else [each for part in names for each in part]) if texts else None
