"""`quorumlog access check` and `quorumlog whoami`."""

from __future__ import annotations

import click

from quorumlog.command.shell.common_options import CONNECTION, OUTPUT
from quorumlog.command.shell.connection import client_of
from quorumlog.command.shell.parser import Group, OneOf, Options, command
from quorumlog.command.terminal.output import print_result, print_structured
from quorumlog.proto.identity import ROLES


@command(
    "check",
    "check whether a client has a permission, and why",
    CONNECTION,
    OUTPUT,
    example=(
        "quorumlog access check billing consume --topic orders",
        "quorumlog access check ops admin",
    ),
)
@click.argument("client", metavar="CLIENT")
@click.argument("role", type=OneOf(ROLES), metavar="ROLE")
@click.option("--topic", default="", metavar="NAME", help="check access to this topic (default: the cluster)")
@click.option("--group", default="", metavar="NAME", help="check access to this consumer group")
@click.option("--producer", default="", metavar="NAME", help="check access to this named producer")
async def check(options: Options) -> int:
    """Check whether a client has a permission, and explain why. Exit code 1: access is denied."""
    objects = {"topic": options.topic, "group": options.group, "producer": options.producer}
    async with client_of(options) as client:
        found = await client.check_access(options.role, client=options.client, **objects)
    if not print_structured(found, options.output):
        print_result(f"{'yes' if found.allowed else 'no'}: {found.reason}")
    return 0 if found.allowed else 1


@command("whoami", "", CONNECTION, OUTPUT, example="quorumlog whoami")
async def whoami(options: Options) -> int:
    """Print your client name and roles."""
    client = client_of(options)
    try:
        found = await client.check_access()  # without connect(), which requires a role
    finally:
        await client.close()
    if print_structured(found, options.output):
        return 0
    if not found.client:
        print_result("anonymous: TLS is off, so clients are not authenticated and have full access")
    else:
        print_result(f"{found.client}: {', '.join(found.roles) or 'no roles'}" + _because(found.reason))
    return 0


def _because(reason: str) -> str:
    return f" ({reason})" if reason else ""


access = Group("access", "Check the permissions of clients.", check)
