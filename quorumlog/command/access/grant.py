"""`quorumlog grant ls | add | rm` and `quorumlog role ls | create | delete`."""

from __future__ import annotations

from collections.abc import Sequence
from typing import TYPE_CHECKING, Any

import click

from quorumlog.command.shell.common_options import CONNECTION, CONSISTENCY, OUTPUT
from quorumlog.command.shell.completions import complete_topics
from quorumlog.command.shell.connection import client_of
from quorumlog.command.shell.numbers import whole
from quorumlog.command.shell.parser import Group, Options, command
from quorumlog.command.terminal.output import print_info, print_result, print_structured, print_table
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
    help="grant access only to these topics; * is a wildcard (default: all topics, and the cluster itself)",
)
GROUPS = click.option(
    "--groups",
    metavar="NAME,...",
    multiple=True,
    help="grant access only to these consumer groups (default: all, or none if --topics is given)",
)
PRODUCERS = click.option(
    "--producers",
    metavar="NAME,...",
    multiple=True,
    help="grant access only to these producer names (default: all, or none if --topics is given)",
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
            "as in the role" if BUILT_IN.isdisjoint(rights.roles) else "all, except as custom roles define"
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
    """Split an option's comma-separated values. Return None if it was omitted, and [] if a value is empty."""
    names = [[each.strip() for each in text.split(",") if each.strip()] for text in texts]
    return ([] if [] in names else [each for part in names for each in part]) if texts else None


@command("ls", "", OUTPUT, CONSISTENCY, CONNECTION, aliases=("list",), example="quorumlog grant ls")
async def list_grants(options: Options) -> int:
    """List the grants."""
    async with client_of(options) as client:
        grants = await client.list_grants(consistency=options.consistency)
    if print_structured(grants, options.output):
        return 0
    if not grants:
        print_info(
            "no grants: access is determined by the nodes' grant files, or by the roles in certificates"
        )
        return 0
    rows = [[each.grant_id, each.clients, *columns(each.rights)] for each in grants]
    print_table(["ID", "CLIENTS", "ROLES", "TOPICS", "GROUPS", "PRODUCERS"], rows)
    return 0


@command(
    "add",
    "",
    CONNECTION,
    OUTPUT,
    example=(
        "quorumlog grant add ops admin,redact",
        "quorumlog grant add lag-monitor describe",
        "quorumlog grant add 'shop-*' produce,consume --topics 'orders*' --groups shop",
    ),
)
@click.argument("clients", metavar="CLIENTS")
@ROLES
@TOPICS
@GROUPS
@PRODUCERS
async def add(options: Options) -> int:
    """Grant roles to clients.

    CLIENTS is a pattern that matches user names and the names in certificates. ROLES are produce, consume,
    admin, redact, describe, or custom roles from `quorumlog role create`.

    Once a grant exists, everything that is not granted is denied. The first grant must therefore make you an
    administrator.
    """
    async with client_of(options) as client:
        grant_id = await client.grant(options.clients, **rights_of(options))
    if not print_structured({"grant_id": grant_id, "clients": options.clients}, options.output):
        print_result(f"created grant {grant_id} (clients={options.clients}, roles={options.roles})")
    return 0


@command("rm", "", CONNECTION, aliases=("delete",), example="quorumlog grant rm 83886080")
@click.argument("grant_id", type=whole(1, 2**63 - 1), metavar="ID")
@click.option(
    "--last", is_flag=True, help="allow removing the last grant, after which the roles in certificates apply"
)
async def remove(options: Options) -> int:
    """Revoke a grant."""
    async with client_of(options) as client:
        await client.revoke(options.grant_id, last=options.last)
    print_result(f"revoked grant {options.grant_id}")
    return 0


grant = Group("grant", "Manage access control: grant roles to clients.", list_grants, add, remove)


@command("ls", "", OUTPUT, CONSISTENCY, CONNECTION, aliases=("list",), example="quorumlog role ls")
async def list_roles(options: Options) -> int:
    """List the custom roles."""
    async with client_of(options) as client:
        roles = await client.list_roles(consistency=options.consistency)
    if print_structured(roles, options.output):
        return 0
    if not roles:
        print_info(f"no custom roles; the built-in roles are {', '.join(identity.ROLES)}")
        return 0
    rows = [[name, *columns(rights)] for name, rights in roles.items()]
    print_table(["NAME", "ROLES", "TOPICS", "GROUPS", "PRODUCERS"], rows)
    return 0


@command(
    "create",
    "",
    CONNECTION,
    example=(
        "quorumlog role create shop produce,consume --topics 'orders*' --groups shop",
        "quorumlog grant add 'till-*' shop",
    ),
)
@click.argument("name", metavar="NAME")
@ROLES
@TOPICS
@GROUPS
@PRODUCERS
async def create(options: Options) -> int:
    """Create or replace a role, a named set of permissions."""
    async with client_of(options) as client:
        await client.set_role(options.name, **rights_of(options))
    print_result(f"saved role {options.name} (roles={options.roles})")
    return 0


@command("delete", "", CONNECTION, aliases=("rm",), example="quorumlog role delete shop")
@click.argument("name", metavar="NAME")
async def delete(options: Options) -> int:
    """Delete a role that no grant uses."""
    async with client_of(options) as client:
        await client.delete_role(options.name)
    print_result(f"deleted role {options.name}")
    return 0


role = Group("role", "Manage custom roles, which are named sets of permissions.", list_roles, create, delete)
