"""`quorumlog cluster reset`: starts a new cluster from the data of one surviving node."""

from __future__ import annotations

import datetime as dt
import tempfile
from collections.abc import Mapping
from pathlib import Path
from typing import Any, Final

import click

from quorumlog.command.backup.command import KEY_FILE, keys_of
from quorumlog.command.backup.process import BackupFailed, run_job
from quorumlog.command.shell.common_options import CONFIRMATION, OUTPUT
from quorumlog.command.shell.completions import complete_directories
from quorumlog.command.shell.confirmation import declined
from quorumlog.command.shell.options import Options
from quorumlog.command.shell.parser import Argument, command
from quorumlog.command.terminal.output import (
    pluralize,
    print_info,
    print_result,
    print_stderr,
    print_structured,
)

_SHOWN: Final = 10  # topics, and partitions of each
_RISK: Final = """\
Anything that only the other nodes had after that is lost, even if it was
acknowledged: records, topics, offsets of groups. Later deletions, redactions
and changes of grants are undone. Writes with an unknown outcome may appear.
If several nodes are left, use the one with the most recent last change."""


@command(
    "reset",
    "start a new cluster from one node, after losing a majority",
    OUTPUT,
    CONFIRMATION,
    example="quorumlog cluster reset /srv/quorumlog --to /srv/quorumlog-new",
)
@click.argument(
    "directory",
    cls=Argument,
    metavar="PATH",
    shell_complete=complete_directories,
    about="data directory of a stopped node",
)
@click.option("--to", required=True, metavar="DIR", help="the node's new data directory")
@KEY_FILE
def reset(options: Options) -> int:
    """Start a new cluster from the data of one node, after a majority is permanently lost.

    Stop all surviving nodes first. The command shows what may be lost, and asks for confirmation. It does not
    change PATH. DIR needs free space for twice the size of the records.
    """
    try:
        return _reset(options, Path(options.to).absolute())
    except (BackupFailed, OSError) as error:
        print_stderr(f"error: {error}")
        return 1


def _reset(options: Options, new: Path) -> int:
    if not Path(options.directory, "node-id").exists():
        raise BackupFailed(f"{options.directory} is not the data directory of a node")
    if not new.parent.is_dir():
        raise BackupFailed(f"directory {new.parent} does not exist")
    # Prefer the new directory itself: it may be a mount point whose parent is small or read-only.
    with tempfile.TemporaryDirectory(prefix=".backup-", dir=new if new.is_dir() else new.parent) as backup:
        found = run_job(do="inspect", target=backup, directory=options.directory, to=str(new))
        node, cluster = found["node_id"], found["cluster"]
        print_stderr(_losses(found))
        code = declined(options, f"resetting {cluster}", f"reset cluster {cluster} to the data of {node}")
        if code is not None:
            return code
        run_job(do="make", target=backup, directory=options.directory, bytes_per_s=0, keys=keys_of(options))
        run_job(
            do="restore", target=backup, id="", directory=str(new), node_id=node, cluster="", keep_all=False
        )
    if not print_structured({**found, "directory": str(new)}, options.output):
        print_result(
            f"{options.to}: {pluralize(len(found['ends']), 'topic')}, as of entry {found['raft_index']}"
        )
        print_info(
            f"1. start {node} on the new directory, with only itself in `peers`, and restart the clients"
        )
        print_info("2. add other nodes with empty directories: quorumlog cluster add NODE ADDRESS")
    return 0


def _losses(found: Mapping[str, Any]) -> str:
    """Describe where the node's log ends, and what a reset may lose."""
    lines = [f"{found['node_id']} has the log of {found['cluster']} up to entry {found['raft_index']}."]
    if found["time_ms"]:
        lines.append(f"Its last change was at {dt.datetime.fromtimestamp(found['time_ms'] / 1000):%F %T}.")
    for name, ends in sorted(found["ends"].items())[:_SHOWN]:
        offsets = ", ".join(map(str, ends[:_SHOWN])) + (", ..." if len(ends) > _SHOWN else "")
        lines.append(f"  {name} ends at {offsets}")
    if len(found["ends"]) > _SHOWN:
        lines.append(f"  and {pluralize(len(found['ends']) - _SHOWN, 'more topic')}")
    return "\n".join([*lines, _RISK])
