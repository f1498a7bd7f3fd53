"""VisibleScreen: escapes control characters in rich's output, which rich passes through."""

from __future__ import annotations

from collections.abc import Iterator

from rich.console import Console, ConsoleOptions, RenderableType
from rich.segment import Segment

from quorumlog.command.terminal.output import visible_text


class VisibleScreen:
    """Wraps a `rich` renderable to escape the control characters in its text, keeping its styles."""

    def __init__(self, shown: RenderableType) -> None:
        self._shown = shown

    def __rich_console__(self, console: Console, options: ConsoleOptions) -> Iterator[Segment]:
        for segment in console.render(self._shown, options):
            yield segment if segment.control else Segment(visible_text(segment.text), segment.style)
