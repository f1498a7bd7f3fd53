"""`quorumlog grant ls | add | rm`."""

from __future__ import annotations

import click

from quorumlog.command.access.rights import GROUPS, PRODUCERS, ROLES, TOPICS, columns, rights_of
from quorumlog.command.shell.common_options import CONNECTION, CONSISTENCY, OUTPUT
from quorumlog.command.shell.connection import client_of
from quorumlog.command.shell.numbers import whole
from quorumlog.command.shell.options import Options
from quorumlog.command.shell.parser import Group, command
from quorumlog.command.terminal.output import print_info, print_result, print_structured, print_table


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
    admin, redact, or custom roles from `quorumlog role create`.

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
@click.option("--last", is_flag=True, help="allow removing the last grant, which turns access control off")
async def remove(options: Options) -> int:
    """Revoke a grant."""
    async with client_of(options) as client:
        await client.revoke(options.grant_id, last=options.last)
    print_result(f"revoked grant {options.grant_id}")
    return 0


grant = Group("grant", "Manage access control: grant roles to clients.", list_grants, add, remove)
