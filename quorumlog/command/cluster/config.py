"""`quorumlog cluster config get | set`: the settings of the cluster and of its nodes."""

from __future__ import annotations

from typing import TYPE_CHECKING, NoReturn

import click

from quorumlog.command.shell.common_options import CONFIRMATION, CONNECTION, OUTPUT
from quorumlog.command.shell.completions import complete_nodes
from quorumlog.command.shell.connection import client_of, run
from quorumlog.command.shell.parser import Argument, Group, Options, command
from quorumlog.command.shell.retention_preview import cluster_loss, declined_loss
from quorumlog.command.terminal.output import print_result, print_structured, print_table

NOT_SET = "not set"

if TYPE_CHECKING:
    from collections.abc import Sequence

    from quorumlog.client.admin.describe import Setting


@command(
    "get",
    "show the settings of the cluster and of a node",
    OUTPUT,
    CONNECTION,
    example=(
        "quorumlog cluster config get",
        "quorumlog cluster config get log.sync",
        "quorumlog cluster config get --from n2 -o wide",
    ),
)
@click.argument("keys", cls=Argument, nargs=-1, metavar="KEY", about="names of settings (default: all)")
@click.option(
    "--from",
    "node",
    default="",
    metavar="NODE",
    shell_complete=complete_nodes,
    help="node whose settings to show: an id or host:port (default: the node that responds)",
)
async def get(options: Options) -> int:
    """Show the settings of the cluster and of a node.

    Cluster settings are replicated; change them with `set`. To change a node setting, edit the node's
    configuration and restart it. With one KEY, only its value is printed.
    """
    async with client_of(options) as client:
        settings = await client.settings(options.node)
    chosen = [_named(key, settings) for key in options.keys] or list(settings)
    if print_structured(chosen, options.output):
        return 0
    if len(options.keys) == 1:
        print_result(chosen[0].value)
        return 0
    titles = ["KEY", "VALUE", "FROM", "MEANING"]
    rows = [[each.key, each.value or "-", each.source or NOT_SET, each.help] for each in chosen]
    columns = len(titles) if options.output == "wide" else len(titles) - 1
    print_table(titles[:columns], [row[:columns] for row in rows])
    return 0


@command(
    "set",
    "change a setting of the cluster",
    OUTPUT,
    CONFIRMATION,
    CONNECTION,
    example=(
        "quorumlog cluster config set log.retention_age 30d",
        "quorumlog cluster config set log.sync always",
    ),
)
@click.argument("key", metavar="KEY")
@click.argument("value", metavar="VALUE")
@click.option(
    "--abandon-objects",
    is_flag=True,
    help="change tiering.bucket even if the old bucket fails or has objects",
)
def set_(options: Options) -> int:
    """Change a setting of the whole cluster, without a restart.

    log.sync decides when nodes fsync a record:
      always      before they acknowledge it
      interval    within a second
      os          when the operating system decides
    With interval and os, a power failure can lose acknowledged records.

    log.retention_age, log.retention_bytes, log.reclaim_within and log.replay_bytes override the values in the
    nodes' configurations. The VALUE `none` removes a limit, and `default` removes the override.
    The command asks before it applies a limit that deletes existing records. A script must pass --yes.

    tiering.bucket is the s3://BUCKET/PREFIX for the older records of topics with local_retention, or `none`.
    """
    code = None
    if options.key in ("log.retention_age", "log.retention_bytes"):
        code = declined_loss(options, lambda client: cluster_loss(client, options.key, options.value))
    return run(_set, options) if code is None else code


async def _set(options: Options) -> int:
    async with client_of(options) as client:
        known = await client.settings()
        if not _named(options.key, known).replicated:
            _refuse(options.key, known)
        await client.set_setting(options.key, options.value, abandon_objects=options.abandon_objects)
        value = _named(options.key, await client.settings()).value
    if not print_structured({options.key: value}, options.output):
        print_result(f"{options.key} = {value or NOT_SET}")
    return 0


def _named(key: str, settings: Sequence[Setting]) -> Setting:
    found = next((each for each in settings if each.key == key), None)
    return found if found is not None else _unknown(key, settings)


def _unknown(key: str, settings: Sequence[Setting]) -> NoReturn:
    from quorumlog.client.base.errors import UnknownOption
    from quorumlog.command.shell.usage_errors import nearest

    raise UnknownOption(
        f"unknown setting {key!r}{nearest(key, [each.key for each in settings])}",
        hint="list all settings: quorumlog cluster config get",
    )


def _refuse(key: str, settings: Sequence[Setting]) -> NoReturn:
    """Explain why `set` cannot change a setting."""
    from quorumlog.client.base.errors import UnknownOption

    changeable = ", ".join(each.key for each in settings if each.replicated)
    raise UnknownOption(
        f"{key} is a node setting; `set` changes only cluster settings: {changeable}",
        hint="change the setting in each node's configuration, and restart the nodes one by one",
    )


config = Group("config", "Show and change settings.", get, set_)
