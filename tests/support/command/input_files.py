"""Parses input as `quorumlog produce` does, without a cluster."""

from __future__ import annotations

import json
import shlex
from dataclasses import dataclass, field
from typing import Any

from quorumlog.client.producer.outgoing import ProducerRecord
from quorumlog.command.produce.command import produce
from quorumlog.command.produce.input_file import InputFile
from quorumlog.command.produce.input_options import InputOptions
from quorumlog.command.shell.options import options_of
from quorumlog.proto.protocol import RECORD_BYTES_MAX


@dataclass
class Parsed:
    """What the command would send and report."""

    records: list[ProducerRecord] = field(default_factory=list)
    skipped: dict[int, str] = field(default_factory=dict)
    warnings: list[str] = field(default_factory=list)

    @property
    def rows(self) -> list[Any]:
        """The values, each JSON."""
        return [json.loads(each.value) for each in self.records]

    @property
    def pairs(self) -> list[tuple[bytes | None, bytes | None]]:
        """The keys and values."""
        return [(each.key, each.value) for each in self.records]


def parse(content: str | bytes, flags: str = "", chunk_size: int = 1 << 20) -> Parsed:
    """Feed a file in chunks. Raises BadText, UnknownOption."""
    with produce.make_context("produce", ["t", *shlex.split(flags)]) as context:
        options = InputOptions(options_of(context))
    content = content.encode() if isinstance(content, str) else content
    source, parsed = InputFile("file", options, RECORD_BYTES_MAX), Parsed()
    for chunk in [*(content[at : at + chunk_size] for at in range(0, len(content), chunk_size)), b""]:
        rows = source.feed(chunk)
        parsed.records += rows.records or options.records(rows)
        parsed.skipped |= rows.skipped
        parsed.warnings += rows.warnings.values()
    return parsed
