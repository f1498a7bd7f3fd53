"""Scan options."""

from __future__ import annotations

from dataclasses import dataclass
from typing import Any, Literal, TypeAlias, get_args

from quorumlog.client.base.arguments import INT64_MAX, shown, whole_number
from quorumlog.client.base.errors import UnknownOption, WrongType
from quorumlog.client.consumer.starts import Moment, parse_moment

Values: TypeAlias = Literal["bytes", "text", "json"]
OnError: TypeAlias = Literal["raise", "null", "null_field"]


@dataclass(frozen=True, slots=True)
class ScanOptions:
    """The options of AsyncClient.scan() that decide its rows and columns. Raises InvalidRequest."""

    since_ms: int | None
    until_ms: int | None
    values: Values
    schema: Any
    infer_rows: int | None
    on_error: OnError
    headers: bool
    tombstones: bool

    def __post_init__(self) -> None:
        for name, choices in (("values", get_args(Values)), ("on_error", get_args(OnError))):
            given = getattr(self, name)
            if given not in choices:
                raise UnknownOption(f"{name}: expected one of {', '.join(choices)}, got {shown(given)}")
        for name in "headers", "tombstones":
            if not isinstance(given := getattr(self, name), bool):
                raise WrongType(f"{name}: expected True or False, got {shown(given)}")
        if self.schema is not None and self.values != "json":
            raise UnknownOption("schema: it describes the fields of JSON values; also pass values='json'")
        if self.infer_rows is not None:
            whole_number("infer_rows", self.infer_rows, 1, INT64_MAX)
        if self.since_ms is not None and self.until_ms is not None and self.until_ms < self.since_ms:
            raise UnknownOption("until: expected a time that is not before `since`")


def time_ms(name: str, moment: Moment | None) -> int | None:
    """Convert `since` or `until` to milliseconds since the Unix epoch. Raises UnknownOption."""
    return None if moment is None else parse_moment(moment, name=name).append_time_ms
