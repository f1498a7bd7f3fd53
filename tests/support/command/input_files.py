"""Parses input as `quorumlog produce` does, without a cluster."""

from __future__ import annotations

import json
import shlex
from collections.abc import Callable
from dataclasses import dataclass, field
from typing import Any

from quorumlog.client import UnknownOption
from quorumlog.client.producer.outgoing import ProducerRecord
from quorumlog.command.produce.command import produce
from quorumlog.command.produce.csv_file import CsvFile
from quorumlog.command.produce.input_file import InputFile
from quorumlog.command.produce.input_options import InputOptions
from quorumlog.command.produce.rows import Chunks, Rows
from quorumlog.command.shell.options import options_of
from quorumlog.proto.protocol import RECORD_BYTES_MAX
from quorumlog.proto.text import BadText


@dataclass
class Parsed:
    """What the command would send and report."""

    records: list[ProducerRecord] = field(default_factory=list)
    skipped: dict[int, str] = field(default_factory=dict)
    warnings: list[str] = field(default_factory=list)
    repeats: list[int] = field(default_factory=list)
    line: int = 0
    error: Exception | None = None

    @property
    def rows(self) -> list[Any]:
        """The values, each JSON."""
        return [json.loads(each.value) for each in self.records]

    @property
    def pairs(self) -> list[tuple[bytes | None, bytes | None]]:
        """The keys and values."""
        return [(each.key, each.value) for each in self.records]


def source_for(flags: str) -> tuple[CsvFile | InputFile, InputOptions]:
    """Return what reads an input with these options."""
    with produce.make_context("produce", ["t", *shlex.split(flags)]) as context:
        options = InputOptions(options_of(context))
    return CsvFile("file", options) if options.is_csv else InputFile(
        "file", options, RECORD_BYTES_MAX
    ), options


def convert(chunks: Chunks, flags: str, emit: Callable[[Rows], None]) -> None:
    """Read chunks, between which None is a pause. Raises BadText, UnknownOption."""
    source_for(flags)[0].convert(chunks, emit)


def attempt(content: str | bytes, flags: str = "", chunk_size: int = 1 << 20, pauses: bool = False) -> Parsed:
    """Read an input in chunks, perhaps with a pause after each, until it ends or stops the command."""
    (source, options), parsed = source_for(flags), Parsed()
    content = content.encode() if isinstance(content, str) else content
    chunks = (content[at : at + chunk_size] for at in range(0, len(content), chunk_size))

    def collect(rows: Rows) -> None:
        parsed.records += rows.records or options.records(rows)
        parsed.skipped |= rows.skipped
        parsed.warnings += rows.warnings.values()
        parsed.repeats += rows.repeats
        parsed.line = rows.line

    try:
        source.convert((each for chunk in chunks for each in (chunk, None)[: 1 + pauses]), collect)
    except (BadText, UnknownOption) as error:
        parsed.error = error
    return parsed


def parse(content: str | bytes, flags: str = "", chunk_size: int = 1 << 20, pauses: bool = False) -> Parsed:
    """Read a whole input. Raises BadText, UnknownOption."""
    parsed = attempt(content, flags, chunk_size, pauses)
    if parsed.error:
        raise parsed.error
    return parsed
