"""`quorumlog copy`: copies a topic from another cluster."""

from __future__ import annotations

import os
from typing import TYPE_CHECKING, Final

import click

from quorumlog.command.shell.common_options import CONNECTION, OUTPUT
from quorumlog.command.shell.completions import complete_profiles
from quorumlog.command.shell.connection import CONNECTION_OPTIONS, client_of, variable
from quorumlog.command.shell.parser import OneOf, Options, command
from quorumlog.command.terminal.output import (
    pluralize,
    print_info,
    print_result,
    print_stderr,
    print_structured,
)

if TYPE_CHECKING:
    from quorumlog.client.aio import AsyncClient
    from quorumlog.copying.copier import Copier

_REQUEST_TIMEOUT_MS: Final = 120_000  # a long copy should outlast the restart of a cluster
_PROGRESS_S: Final = 5.0

_HELP = """\
Copy a topic from the cluster SOURCE into this one.

SOURCE is a profile, or HOST:PORT,... of a cluster without TLS. Connection options and their environment
variables apply only to the target.

Records keep their partition, order, key, value, headers and timestamp. They also keep their offsets if the
source has no gaps. Run it again to copy new records or to resume after a crash: each record is copied exactly
once.
"""


@command(
    "copy",
    "copy a topic from another cluster",
    OUTPUT,
    CONNECTION,
    help=_HELP,
    example=(
        "quorumlog copy old1:9650 orders --follow",
        "quorumlog copy old orders --profile new --group billing",
    ),
)
@click.argument("source", metavar="SOURCE", shell_complete=complete_profiles)
@click.argument("topic", metavar="TOPIC")
@click.option("--as", "new_name", metavar="NAME", help="name of the copy (default: TOPIC)")
@click.option("-f", "--follow", is_flag=True, help="keep copying new records, until Ctrl-C")
@click.option(
    "-g",
    "--group",
    "groups",
    multiple=True,
    metavar="GROUP",
    help="also copy this consumer group's position, so it can resume on the target; may be repeated",
)
@click.option(
    "--skip-missing",
    is_flag=True,
    help="continue if the source has deleted records or tombstones that were not copied yet",
)
@click.option(
    "-z",
    "--compression",
    type=OneOf(("none", "lz4", "zstd")),
    default="none",
    help="compression codec (default: none)",
)
async def copy(options: Options) -> int:
    import asyncio

    from quorumlog.client.base.errors import UnknownOption
    from quorumlog.command.terminal.open_transactions import noting_open_transactions
    from quorumlog.copying.copier import Copier, CopyPlan

    if options.follow and options.groups:
        raise UnknownOption(
            "--group cannot be combined with --follow: group offsets are copied last, and --follow never ends"
        )
    name = options.new_name or options.topic
    plan = CopyPlan(
        options.topic, name, options.groups, options.follow, options.skip_missing, options.compression
    )
    async with (
        _source_client(options.source) as source,
        client_of(options, request_timeout_ms=_REQUEST_TIMEOUT_MS) as target,
    ):
        copier = Copier(source, target, plan, lambda problem: print_stderr(f"warning: {problem}"))
        progress = None if options.no_progress else asyncio.create_task(_show_progress(copier))
        try:
            async with noting_open_transactions(source, [] if options.follow else [options.topic]):
                await copier.run()
        except asyncio.CancelledError:
            print_info(f"stopped after {pluralize(copier.copied, 'record')}; run the same command to resume")
            raise
        finally:
            if progress is not None:
                progress.cancel()
    _print_result(copier, name, options.output)
    return 0


def _source_client(source: str) -> AsyncClient:
    """Return a client for the source cluster. It ignores QUORUMLOG_* variables, which are for the target."""
    options = Options(servers=source, profile="") if ":" in source else Options(profile=source)
    names = map(variable, (*CONNECTION_OPTIONS, "password", "token"))
    hidden = {name: os.environ.pop(name) for name in names if name in os.environ}
    try:
        return client_of(options, request_timeout_ms=_REQUEST_TIMEOUT_MS)
    finally:
        os.environ.update(hidden)


async def _show_progress(copier: Copier) -> None:
    import asyncio

    while True:
        before = copier.copied
        await asyncio.sleep(_PROGRESS_S)
        if more := copier.copied - before:
            print_info(f"{pluralize(copier.copied, 'record')} copied, {more / _PROGRESS_S:,.0f} records/s")


def _print_result(copier: Copier, name: str, output: str) -> None:
    partitions = [
        {"partition": number, "source_offset": source, "target_offset": target}
        for number, (source, target) in sorted(copier.positions.items())
    ]
    result = {"topic": name, "records": copier.copied, "partitions": partitions, "groups": copier.groups}
    if print_structured(result, output):
        return
    print_result(f"copied {pluralize(copier.copied, 'record')} to {name}")
    for group, offsets in copier.groups.items():
        places = ", ".join(f"{name}/{number} at {offset}" for number, offset in sorted(offsets.items()))
        print_result(f"group {group} resumes in {places}")
    if shifted := sum(source != target for source, target in copier.positions.values()):
        print_info(
            "note: the source has gaps in its offsets, so the copy's offsets are lower in "
            f"{pluralize(shifted, 'partition')}"
        )
