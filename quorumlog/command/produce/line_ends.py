"""Handles input whose lines end with a bare CR, as some spreadsheets for macOS write them."""

from __future__ import annotations

import re

from quorumlog.command.terminal.output import complain
from quorumlog.proto.text import TextStream


class LineEnds(TextStream):
    """Accepts CR line ends in CSV and JSON. In other input a CR may be data, so it only warns."""

    def __init__(self, *, is_structured: bool) -> None:
        super().__init__()
        self._is_structured = is_structured
        self._first_end = b""
        self._has_warned = False

    def feed(self, chunk: bytes, *, final: bool = False) -> bytes:
        """Add a chunk and return the text that is complete. Raises BadText."""
        text = super().feed(chunk, final=final)
        if self._is_structured:
            if not self._first_end and (end := re.search(rb"[\r\n]", text)):
                self._first_end = end[0]
            return text.replace(b"\r", b"\n") if self._first_end == b"\r" else text
        if not self._has_warned and b"\r" in text:
            self._has_warned = True
            complain(
                "warning: the input has a CR without LF, which is kept inside its record; "
                r"use -D '\r' if CR ends the lines, or --raw if it is data"
            )
        return text
