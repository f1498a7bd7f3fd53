"""Prints the records of one key, for `consume --exact-key` and `tail --exact-key`."""

from __future__ import annotations

import os
from dataclasses import dataclass
from typing import Final

from quorumlog.client.aio import AsyncClient
from quorumlog.client.base.errors import UnknownOption
from quorumlog.client.base.records import Record
from quorumlog.client.consumer.starts import Start
from quorumlog.command.consume.printer import Show, cancel_on_broken_pipe
from quorumlog.command.shell.ignored_options import given
from quorumlog.command.shell.options import Options

_NOT_WITH_KEY: Final = "key", "regex", "partition", "group"
_RECORDS_MAX: Final = 1_000  # that are printed together


@dataclass(frozen=True, slots=True)
class _Fetched:
    """A key's records, in the form that the printer takes."""

    fetched: list[Record]

    @property
    def values(self) -> list[bytes | None]:
        return [each.value for each in self.fetched]

    def records(self) -> list[Record]:
        return self.fetched


def check_options(options: Options, start: Start, end: Start | None) -> None:
    """Raise UnknownOption for what only a read of whole partitions can do."""
    if flag := next(filter(None, map(given, _NOT_WITH_KEY)), None):
        raise UnknownOption(f"--exact-key cannot be combined with {flag}")
    if len(options.topics) > 1:
        raise UnknownOption(f"--exact-key reads one topic, not {len(options.topics)}")
    is_offset = (isinstance(start, int) and start > 0) or (isinstance(start, str) and start.startswith("+"))
    if is_offset or end not in (None, "latest"):
        expected = "start, end, -N or @TIME, and no end other than :end"
        raise UnknownOption(f"--offset: with --exact-key, expected {expected}; got {options.offset}")


async def print_key(
    client: AsyncClient,
    options: Options,
    show: Show,
    start: Start,
    end: Start | None,
    left: int,
    *,
    reverse: bool,
    skips: bool,
) -> None:
    """Print up to `left` records, until the end or the idle timeout."""
    consumer = client.consumer(
        options.topics[0],
        key=os.fsencode(options.exact_key),
        start=start or "earliest",
        end=None if end is None else "latest",
        reverse=reverse,
        strict=not skips,
        from_node=options.node,
        consistency=options.consistency,
        after=options.after,
    )
    async with consumer, cancel_on_broken_pipe():
        while left and not consumer.finished:
            records = await consumer.getmany(options.timeout_ms, _RECORDS_MAX)
            if not records and options.timeout_ms is not None:
                return
            left -= show(_Fetched(records), left)
