"""`quorumlog user ls | create | passwd | token | delete`."""

from __future__ import annotations

import datetime as dt
from typing import TYPE_CHECKING

import click

from quorumlog.command.shell.common_options import CONFIRMATION, CONNECTION, CONSISTENCY, OUTPUT
from quorumlog.command.shell.confirmation import declined
from quorumlog.command.shell.connection import client_of, run
from quorumlog.command.shell.parser import Group, Options, command
from quorumlog.command.terminal.output import (
    format_time,
    print_info,
    print_result,
    print_structured,
    print_table,
    to_local_time,
)

if TYPE_CHECKING:
    from quorumlog.client.aio import AsyncClient

_name = click.argument("name", metavar="NAME")
_expiry = click.option(
    "--expires-after",
    metavar="DURATION",
    help="lifetime of the token, such as 30d, or never (default: that of the old token, or never)",
)


@command("ls", "", OUTPUT, CONSISTENCY, CONNECTION, aliases=("list",), example="quorumlog user ls")
async def list_users(options: Options) -> int:
    """List the users."""
    async with client_of(options) as client:
        users = await client.list_users(consistency=options.consistency)
    if print_structured(users, options.output):
        return 0
    if not users:
        print_info("no users yet; create one: quorumlog user create NAME")
        return 0
    rows = [
        [
            each.name,
            ",".join(each.mechanisms),
            _time(each.changed_ms),
            _time(each.expires_ms) if each.expires_ms else "never",
        ]
        for each in users
    ]
    print_table(["NAME", "MECHANISMS", "CHANGED", "EXPIRES"], rows)
    return 0


@command(
    "create",
    "create a user with a password or token",
    CONNECTION,
    example=("quorumlog user create alice", "quorumlog user create billing --token > billing.token"),
)
@_name
@click.option("--token", is_flag=True, help="print a random token instead of asking for a password")
@_expiry
def create(options: Options) -> int:
    """Create a user. The password is prompted for, or read from stdin."""
    if options.expires_after is not None and not options.token:
        raise click.UsageError("--expires-after needs --token")
    code = run(_set, options, None if options.token else _new_password(options), exists=False)
    print_info(f"user {options.name}: created; to grant it roles: quorumlog grant add {options.name} ROLES")
    return code


@command("passwd", "change a user's password", CONNECTION, example="quorumlog user passwd alice")
@_name
def passwd(options: Options) -> int:
    """Replace a user's password or token with a new password, which is prompted for or read from stdin."""
    code = run(_set, options, _new_password(options), exists=True)
    print_info(f"user {options.name}: password changed")
    return code


@command(
    "token",
    "print a new token for a user",
    CONNECTION,
    example="quorumlog user token billing > billing.token",
)
@_name
@_expiry
def token(options: Options) -> int:
    """Replace a user's password or token with a random token, and print it. It cannot be shown again."""
    code = run(_set, options, None, exists=True)
    print_info(f"user {options.name}: the old password or token no longer works")
    return code


@command(
    "delete",
    "delete a user",
    CONNECTION,
    CONFIRMATION,
    aliases=("rm",),
    example="quorumlog user delete alice -y",
)
@_name
def delete(options: Options) -> int:
    """Delete a user, revoke the grants for exactly its name, and close its streams."""
    code = declined(options, f"deleting {options.name}", f"delete the user {options.name} and its grants")
    return run(_delete, options) if code is None else code


async def _delete(options: Options) -> int:
    async with client_of(options) as client:
        await client.delete_user(options.name)
    print_info(f"user {options.name}: deleted")
    return 0


def _time(time_ms: int) -> str:
    return format_time(to_local_time(dt.datetime.fromtimestamp(time_ms / 1000, dt.UTC)))


def _new_password(options: Options) -> str:
    from quorumlog.command.shell.passwords import new_password

    return new_password(options.name)


async def _set(options: Options, password: str | None, *, exists: bool) -> int:
    async with client_of(options) as client:
        await _expect(client, options.name, exists=exists)
        if password is None:
            print_result(await client.issue_token(options.name, expires_after=options.expires_after))
        else:
            await client.set_password(options.name, password)
    return 0


async def _expect(client: AsyncClient, name: str, *, exists: bool) -> None:
    """Raise InvalidRequest unless the user's existence matches `exists`, to catch a mistyped name."""
    from quorumlog.client.base.errors import InvalidRequest

    found = any(each.name == name for each in await client.list_users(consistency="linearizable"))
    if found and not exists:
        raise InvalidRequest(
            f"user {name} already exists", hint=f"change its password: quorumlog user passwd {name}"
        )
    if exists and not found:
        raise InvalidRequest(f"user {name!r} does not exist", hint="list the users: quorumlog user ls")


user = Group(
    "user", "Manage users, who sign in with a password or token.", list_users, create, passwd, token, delete
)
