"""`quorumlog role ls | create | delete`."""

from __future__ import annotations

import click

from quorumlog.command.access.rights import GROUPS, PRODUCERS, ROLES, TOPICS, columns, rights_of
from quorumlog.command.shell.common_options import CONNECTION, CONSISTENCY, OUTPUT
from quorumlog.command.shell.connection import client_of
from quorumlog.command.shell.options import Options
from quorumlog.command.shell.parser import Group, command
from quorumlog.command.terminal.output import print_info, print_result, print_structured, print_table


@command("ls", "", OUTPUT, CONSISTENCY, CONNECTION, aliases=("list",), example="quorumlog role ls")
async def list_roles(options: Options) -> int:
    """List the custom roles."""
    async with client_of(options) as client:
        roles = await client.list_roles(consistency=options.consistency)
    if print_structured(roles, options.output):
        return 0
    if not roles:
        print_info("no custom roles; the built-in roles are produce, consume, admin and redact")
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
