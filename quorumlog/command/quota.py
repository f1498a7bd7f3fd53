"""`quorumlog quota ls | set | rm`: per-client limits."""

from __future__ import annotations

import click

from quorumlog.client import Quota
from quorumlog.command.shell.common_options import CONNECTION, CONSISTENCY, OUTPUT
from quorumlog.command.shell.connection import client_of
from quorumlog.command.shell.ignored_options import warn_ignored
from quorumlog.command.shell.numbers import size
from quorumlog.command.shell.parser import Group, Options, command
from quorumlog.command.terminal.output import print_info, print_result, print_structured, print_table

_UNITS = {"": 1, "k": 1_000, "m": 1_000_000, "g": 1_000_000_000}


@command("ls", "", OUTPUT, CONSISTENCY, CONNECTION, aliases=("list",), example="quorumlog quota ls")
async def list_quotas(options: Options) -> int:
    """List quotas."""
    async with client_of(options) as client:
        quotas = await client.list_quotas(consistency=options.consistency)
    if print_structured(quotas, options.output):
        return 0
    if not quotas:
        print_info("no quotas: clients are not throttled")
        return 0
    rows = [[each.clients, *_limits(each)] for each in quotas]
    print_table(["CLIENTS", "PRODUCE/S", "CONSUME/S", "REQUESTS/S", "GROUPS", "MEMBERS"], rows)
    return 0


@command(
    "set",
    "",
    CONNECTION,
    example=(
        "quorumlog quota set 'billing-*' --produce 5MB",
        "quorumlog quota set 'ipv4:10.0.7.*' --consume 1MB --requests 100",
    ),
)
@click.argument("clients", metavar="CLIENTS")
@click.option(
    "--produce", type=size, default="0", metavar="SIZE", help="bytes written per second (default: no limit)"
)
@click.option(
    "--consume", type=size, default="0", metavar="SIZE", help="bytes read per second from each node"
)
@click.option("--requests", type=int, default=0, metavar="N", help="requests per second to each node")
@click.option(
    "--groups", type=int, default=0, metavar="N", help="number of consumer groups that a client may create"
)
@click.option(
    "--members", type=int, default=0, metavar="N", help="number of group consumers that a client may run"
)
async def set_quota(options: Options) -> int:
    """Set a quota, which applies to each matching client separately. Omitted options have no limit.

    CLIENTS is a pattern that matches client names, or the addresses of clients without a certificate.
    --groups and --members apply only to authenticated clients.
    """
    if options.clients.startswith(("ipv4:", "ipv6:")):
        warn_ignored("on unauthenticated clients", "groups", "members")
    async with client_of(options) as client:
        await client.set_quota(
            options.clients,
            produce_bytes_per_s=options.produce,
            consume_bytes_per_s=options.consume,
            requests_per_s=options.requests,
            max_groups=options.groups,
            max_members=options.members,
        )
        quotas = {each.clients: each for each in await client.list_quotas()}
    found = quotas.get(options.clients)
    names = "produce", "consume", "requests", "groups", "members"
    limits = dict(zip(names, _limits(found), strict=True)) if found is not None else {}
    said = ", ".join(f"{name} {limit}" for name, limit in limits.items() if limit)
    print_result(f"{options.clients}: {said or 'no quota'}")
    return 0


@command("rm", "", CONNECTION, aliases=("delete",), example="quorumlog quota rm 'billing-*'")
@click.argument("clients", metavar="CLIENTS")
async def remove(options: Options) -> int:
    """Remove a quota."""
    async with client_of(options) as client:
        await client.set_quota(options.clients)
    print_result(f"{options.clients}: no quota")
    return 0


def _limits(quota: Quota) -> list[str | None]:
    """Format a quota's limits; None means no limit."""
    sizes = map(_text, (quota.produce_bytes_per_s, quota.consume_bytes_per_s))
    counts = quota.requests_per_s, quota.max_groups, quota.max_members
    return [*sizes, *(str(count) if count else None for count in counts)]


def _text(number: int) -> str | None:
    """Format a quota's size with a decimal unit; None means no limit."""
    for unit in ("g", "m", "k"):
        if number >= _UNITS[unit]:
            return f"{number / _UNITS[unit]:g} {unit.upper() if unit != 'k' else unit}B"
    return f"{number} B" if number else None


quota = Group("quota", "Limit the throughput of clients.", list_quotas, set_quota, remove)
