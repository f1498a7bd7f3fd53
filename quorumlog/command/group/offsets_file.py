"""The file of `group export` and `group seek --from-file`: lines of topic,partition,offset. No I/O."""

from __future__ import annotations

import csv
import re
from typing import Final

from quorumlog.client.base.topic_partition import TopicPartition
from quorumlog.proto.text import text_of

_COLUMNS: Final = ["topic", "partition", "offset"]
_LINE_LENGTH_MAX: Final = 1_000  # a topic's name has at most 249 characters


def parse_offsets(content: bytes) -> dict[TopicPartition, int]:
    """Return the offsets in a file. A header may change the order of the columns. Raises ValueError."""
    offsets: dict[TopicPartition, int] = {}
    columns = _COLUMNS
    for number, line in enumerate(text_of(content).split("\n"), 1):
        fields = _fields(line) if len(line) <= _LINE_LENGTH_MAX else [line]
        if not fields or fields == ["sep="]:  # Excel's line that names the delimiter
            continue
        if sorted(names := [each.lower() for each in fields]) == sorted(_COLUMNS):
            columns = names
            continue
        row = dict(zip(columns, fields, strict=False))
        if len(fields) != len(columns) or not (row["partition"].isdecimal() and row["offset"].isdecimal()):
            raise ValueError(f"line {number}: expected {','.join(columns)}, got {line[:80]!r}")
        place, offset = TopicPartition(row["topic"], int(row["partition"])), int(row["offset"])
        if offsets.setdefault(place, offset) != offset:
            raise ValueError(f"line {number}: {place.topic}/{place.partition} already has another offset")
    if not offsets:
        raise ValueError("the file has no offsets")
    return offsets


def _fields(line: str) -> list[str]:
    delimiter = re.search(r"[,;\t|]|$", line)  # none of them occurs in a topic's name
    assert delimiter is not None, "every line has an end"
    row = next(csv.reader([line], delimiter=delimiter[0] or ",", skipinitialspace=True))
    fields = [each.strip() for each in row]
    while fields and not fields[-1]:
        fields.pop()
    return fields
