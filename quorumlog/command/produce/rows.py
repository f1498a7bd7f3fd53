"""Rows: the records of one chunk of input, as columns."""

from __future__ import annotations

from collections.abc import Iterator, Sequence
from dataclasses import dataclass, field
from typing import TypeAlias

from quorumlog.client.producer.outgoing import ProducerRecord

Chunks: TypeAlias = Iterator[bytes | None]  # the bytes of an input; None is a pause of a pipe


@dataclass(slots=True)
class Rows:
    """Parsed records. Columns are several times cheaper than an object for each line."""

    numbers: Sequence[int] = ()  # the line on which each record starts
    values: Sequence[bytes | None] = ()
    keys: Sequence[bytes | None] = ()  # empty if the format has none
    records: Sequence[ProducerRecord] = ()  # empty unless one has headers, a partition or a timestamp
    skipped: dict[int, str] = field(default_factory=dict)  # the reason, by line
    warnings: dict[str, str] = field(default_factory=dict)  # by subject, of which a file reports each once
    line: int = 0  # the last line whose record, if any, is among these or earlier rows
    repeats: list[int] = field(default_factory=list)  # the lines that repeat a CSV header
    columns: Sequence[str] = ()  # of a CSV header in this chunk
