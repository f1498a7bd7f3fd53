"""The progress of long commands, on stderr."""

from __future__ import annotations

import sys
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from importlib.util import find_spec
from types import TracebackType
from typing import TYPE_CHECKING

import click

from quorumlog.command.terminal.output import (
    format_duration,
    format_size,
    pluralize,
    print_stderr,
    visible_text,
)

if TYPE_CHECKING:
    from rich.progress import Progress as Bar
    from rich.progress import TaskID

LINE_EVERY_S = 5.0


def wants_progress() -> bool:
    """Return False if the running command has --quiet or --no-progress, before or after its name."""
    context = click.get_current_context(silent=True)
    levels = () if context is None else (context, context.find_root())
    return not any(each.params.get(name) for each in levels for name in ("quiet", "no_progress"))


@contextmanager
def activity(text: str) -> Iterator[Callable[[str], None]]:
    """On a terminal, show `text` and the elapsed time during the block. Yields a setter for the text."""
    if not (wants_progress() and _can_draw()):
        yield lambda _: None
        return

    from rich.console import Console
    from rich.progress import Progress as RichProgress
    from rich.progress import SpinnerColumn, TextColumn, TimeElapsedColumn

    columns = SpinnerColumn("line"), TextColumn("{task.description}", markup=False), TimeElapsedColumn()
    with RichProgress(*columns, console=Console(stderr=True), transient=True, redirect_stdout=False) as line:
        task = line.add_task(text, total=None)
        yield lambda newer: line.update(task, description=visible_text(newer))


def _can_draw() -> bool:
    return sys.stderr.isatty() and find_spec("rich") is not None


class Progress:
    """Shows how much of an input of `total` bytes the cluster has acknowledged since time `start_s`.

    It is a bar on a terminal, and otherwise a line every few seconds. With `of_offsets`, it shows how many of
    `total` offsets have been read.
    """

    def __init__(self, total: int, start_s: float, *, of_offsets: bool = False) -> None:
        self._of_offsets = of_offsets
        self._total = total
        self._start_s = start_s
        self._last_line_s = start_s
        self._bar: Bar | None = None
        self._task: TaskID | None = None

    def __enter__(self) -> Progress:
        if _can_draw():
            self._bar = _bar(self._of_offsets)
            self._task = self._bar.add_task("", total=self._total, records="0 records")
            self._bar.start()
        return self

    def __exit__(
        self, kind: type[BaseException] | None, error: BaseException | None, trace: TracebackType | None
    ) -> None:
        if self._bar is not None:
            self._bar.stop()

    def update(self, records: int, position: int, now_s: float) -> None:
        """Show the number of acknowledged records, and their position in the file."""
        if self._bar is not None and self._task is not None:
            rate = records / max(now_s - self._start_s, 0.001)
            text = f"{pluralize(records, 'record')}, {rate:,.0f}/s"
            self._bar.update(self._task, completed=position, records=text)
        elif now_s - self._last_line_s >= LINE_EVERY_S:
            self._last_line_s = now_s
            print_stderr(
                progress_line(records, position, self._total, now_s - self._start_s, self._of_offsets)
            )


def progress_line(records: int, position: int, total: int, seconds: float, of_offsets: bool = False) -> str:
    """Return a line with the amount, the rate and the remaining time."""
    parts = [
        f"{pluralize(records, 'record')} acknowledged",
        f"{format_size(position)} of {format_size(total)} ({100 * position // max(total, 1)} %)",
        f"{records / seconds:,.0f} records/s",
    ]
    if of_offsets:
        parts[:2] = [f"{pluralize(records, 'record')} read ({100 * position // max(total, 1)} %)"]
    if position:
        parts.append(f"{format_duration(int(1000 * seconds * (total - position) / position))} left")
    return ", ".join(parts)


def _bar(of_offsets: bool) -> Bar:
    from rich.console import Console
    from rich.progress import BarColumn, DownloadColumn, TextColumn, TimeRemainingColumn, TransferSpeedColumn
    from rich.progress import Progress as RichProgress

    sizes = [] if of_offsets else [DownloadColumn(binary_units=True), TransferSpeedColumn()]
    return RichProgress(
        BarColumn(),
        *sizes,
        TextColumn("{task.fields[records]}"),
        TimeRemainingColumn(compact=True),
        console=Console(stderr=True),
        redirect_stdout=False,  # stdout may carry acknowledgements
    )
