"""`quorumlog doctor`: diagnoses a cluster, and suggests repairs."""

from __future__ import annotations

import sys
from importlib.util import find_spec
from typing import TYPE_CHECKING

from quorumlog.command.shell.common_options import CONNECTION, OUTPUT
from quorumlog.command.shell.connection import destination_of
from quorumlog.command.shell.parser import Options, command
from quorumlog.command.terminal.output import pluralize, print_result, print_structured

if TYPE_CHECKING:
    from quorumlog.command.doctor.checkup import Check

_STYLES = {"ok": "green", "warning": "yellow", "failed": "bold red", "unknown": "cyan"}
_OUTCOMES = ("ok", "warning", "failed", "unknown")


@command("doctor", "", CONNECTION, OUTPUT, example=("quorumlog doctor", "quorumlog doctor -o json"))
async def doctor(options: Options) -> int:
    """Diagnose a cluster, and suggest repairs.

    The command checks connections, leader and majority, replication, clocks, disks and certificates. Exit
    code 0: no check failed, but there may be warnings; 1: at least one check failed.
    """
    from quorumlog.command.doctor.checkup import examine, worst
    from quorumlog.command.doctor.evidence import collect

    evidence = await collect(destination_of(options))
    checks = examine(evidence)
    outcome = worst(checks)
    cluster = evidence.status.cluster if evidence.status is not None else ""
    if not print_structured({"cluster": cluster, "outcome": outcome, "checks": checks}, options.output):
        _print(checks)
    return 1 if outcome == "failed" else 0


def _print(checks: list[Check]) -> None:
    """Print a line for each check, and advice below those that are not ok."""
    if sys.stdout.isatty() and find_spec("rich") is not None:
        _print_in_colour(checks)
    else:
        _print_plainly(checks)
    counts = {outcome: sum(check.outcome == outcome for check in checks) for outcome in _OUTCOMES}
    summary = ", ".join(f"{count} {outcome}" for outcome, count in counts.items() if count)
    print_result(f"\n{pluralize(len(checks), 'check')}: {summary}")


def _print_plainly(checks: list[Check]) -> None:
    columns = [(check.outcome, check.name, check.subject) for check in checks]
    widths = [max(map(len, column)) for column in zip(*columns, strict=True)]
    for check, cells in zip(checks, columns, strict=True):
        begin = "".join(f"{cell:<{width}}  " for cell, width in zip(cells, widths, strict=True))
        print_result(f"{begin}{check.found}".rstrip())
        if check.advice:
            print_result(f"{' ' * len(begin)}fix: {check.advice}")


def _print_in_colour(checks: list[Check]) -> None:
    from rich.console import Console
    from rich.table import Table
    from rich.text import Text

    from quorumlog.command.terminal.visible_screen import VisibleScreen

    table = Table.grid(padding=(0, 2, 0, 0))
    for _ in range(3):
        table.add_column(no_wrap=True)
    table.add_column(overflow="fold")
    for check in checks:
        found = check.found if not check.advice else f"{check.found}\nfix: {check.advice}"
        table.add_row(Text(check.outcome, _STYLES[check.outcome]), check.name, check.subject, found)
    console = Console(highlight=False, markup=False, emoji=False)
    with console.capture() as capture:
        console.print(VisibleScreen(table))
    for line in capture.get().splitlines():
        print(line.rstrip())
