"""`quorumlog group seek | export`: reset and save a group's offsets."""

from __future__ import annotations

import csv
import datetime as dt
import re
from typing import TYPE_CHECKING, Final

import click

from quorumlog.command.shell.common_options import CONNECTION, OUTPUT
from quorumlog.command.shell.completions import complete_files, complete_groups, complete_topics
from quorumlog.command.shell.connection import client_of
from quorumlog.command.shell.parser import Options, command
from quorumlog.command.terminal.output import (
    format_time,
    pluralize,
    print_info,
    print_result,
    print_structured,
    print_table,
    to_local_time,
)

if TYPE_CHECKING:
    from quorumlog.client.aio import AsyncClient
    from quorumlog.client.base.topic_partition import TopicPartition

_COLUMNS: Final = ["topic", "partition", "offset"]
_LINE_LENGTH_MAX: Final = 1_000  # a topic's name has at most 249 characters

_one = click.argument("group", metavar="GROUP", shell_complete=complete_groups)

_SEEK = """\
Reset a group's offsets, even while it is consuming.

Without --execute, this is a dry run that shows what would change.

Values of --to:
  start  end   the oldest record; only new records
  +N  -N       skip the first N records; only the last N records
  N            offset N, if there is one partition; otherwise use --from-file
  @TIME        the first record appended then or later: @-1h, @2025-01-31T12:00Z
"""


@command(
    "seek",
    "reset a group's offsets, even while it is consuming",
    OUTPUT,
    CONNECTION,
    help=_SEEK,
    example=(
        "quorumlog group seek billing --to @-1h              what would change",
        "quorumlog group seek billing --to @-1h --execute",
        "quorumlog group seek billing --from-file FILE --execute",
    ),
)
@_one
@click.option("--to", metavar="WHERE", help="start, end, an offset or @TIME")
@click.option(
    "--topic",
    "topics",
    multiple=True,
    metavar="TOPIC",
    shell_complete=complete_topics,
    help="only this topic; may be repeated (default: all topics of the group)",
)
@click.option(
    "--from-file",
    metavar="FILE",
    shell_complete=complete_files,
    help="read offsets in the format of `quorumlog group export`; pass - for stdin",
)
@click.option(
    "--waiting-jobs",
    type=click.Choice(["keep", "drop"]),
    help="what happens to a queue's delayed jobs and retries before that position "
    "(default: a backward seek keeps them, and a forward one is refused)",
)
@click.option("--execute", is_flag=True, help="apply the change (default: a dry run)")
async def seek(options: Options) -> int:
    async with client_of(options) as client:
        offsets = await _wanted(client, options)
        group = await client.describe_group(options.group)
        before = group.offsets
        if not options.execute:
            await _check(client, offsets)
        moves = [offset - before.get(place, offset) for place, offset in offsets.items()]
        skipped, again = sum(max(0, each) for each in moves), sum(max(0, -each) for each in moves)
        print_info(f"{options.group}: {pluralize(skipped, 'record')} to skip, {again:,} to redeliver")
        if group.queue is not None and group.queue.delayed and (skipped or _skips_everything(options)):
            choice = options.waiting_jobs
            fate = f"{choice}s those before the new offsets" if choice else "needs --waiting-jobs to pass any"
            print_info(f"the queue has {pluralize(group.queue.delayed, 'waiting job')}; the seek {fate}")
        if options.execute and _skips_everything(options):
            offsets = await client.seek_group(options.group, "latest", waiting_jobs=options.waiting_jobs)
        elif options.execute:
            await client.seek_group(options.group, offsets, waiting_jobs=options.waiting_jobs)
    changes = [
        {"topic": place.topic, "partition": place.partition, "before": before.get(place), "offset": offset}
        for place, offset in sorted(offsets.items())
    ]
    if not print_structured(changes, options.output):
        print_table(["TOPIC", "PARTITION", "BEFORE", "OFFSET"], [list(each.values()) for each in changes])
    if not options.execute:
        print_info("dry run: add --execute to apply the change")
    return 0


def _skips_everything(options: Options) -> bool:
    from quorumlog.command.shell.offset_range import parse_place

    return options.to is not None and not options.topics and parse_place(options.to, "--to") == "latest"


async def _wanted(client: AsyncClient, options: Options) -> dict[TopicPartition, int]:
    """Return the new offsets that --to or --from-file specifies. Raises UnknownOption."""
    from quorumlog.client.base.errors import UnknownOption
    from quorumlog.command.shell.offset_range import parse_place

    if (options.to is None) == (options.from_file is None):
        raise UnknownOption("give either --to or --from-file", hint="see quorumlog group seek --help")
    if options.from_file is not None:
        offsets = _read(options.from_file)
        topics = options.topics or {place.topic for place in offsets}
        if missing := sorted(set(topics) - {place.topic for place in offsets}):
            raise UnknownOption(f"--topic: the file has no offsets for {', '.join(missing)}")
        return {place: offset for place, offset in offsets.items() if place.topic in topics}
    where = parse_place(options.to, "--to")
    if isinstance(where, dt.datetime):
        print_info(f"{options.to} is {format_time(to_local_time(where))}")
    return await client.group_offsets_at(options.group, where, topics=options.topics or None)


def parse_offsets(content: bytes) -> dict[TopicPartition, int]:
    """Return the offsets in a file. A header may reorder the columns, and add others. Raises ValueError."""
    from quorumlog.client.base.topic_partition import TopicPartition
    from quorumlog.proto.text import text_of

    offsets: dict[TopicPartition, int] = {}
    columns = _COLUMNS
    for number, line in enumerate(text_of(content).split("\n"), 1):
        fields = _fields(line) if len(line) <= _LINE_LENGTH_MAX else [line]
        if not fields or fields == ["sep="]:  # Excel's line that names the delimiter
            continue
        names = [each.lower() for each in fields]
        if all(names.count(each) == 1 for each in _COLUMNS):
            columns = names
            continue
        row = dict(zip(columns, fields, strict=False))
        problem = f"line {number}: expected {','.join(columns)}, got {line[:80]!r}"
        if not (row.keys() >= set(_COLUMNS) and row["partition"].isdecimal() and row["offset"].isdecimal()):
            raise ValueError(problem)
        if len(fields) > len(columns) and fields[len(columns)][:1].isdecimal():  # such as the offset 1,000
            raise ValueError(
                f"{problem}; remove thousands separators, or add a header that names all columns"
            )
        place, offset = TopicPartition(row["topic"], int(row["partition"])), int(row["offset"])
        if offsets.setdefault(place, offset) != offset:
            raise ValueError(f"line {number}: {place.topic}/{place.partition} already has another offset")
    if not offsets:
        raise ValueError("the file has no offsets")
    return offsets


def _fields(line: str) -> list[str]:
    delimiter = re.search(r"[,;\t|]|$", line)  # none of them occurs in a topic's name
    assert delimiter is not None, "the regex for the CSV delimiter must match every line"
    row = next(csv.reader([line], delimiter=delimiter[0] or ",", skipinitialspace=True))
    fields = [each.strip() for each in row]
    while fields and not fields[-1]:
        fields.pop()
    return fields


def _read(name: str) -> dict[TopicPartition, int]:
    from quorumlog.client.base.errors import UnknownOption
    from quorumlog.proto.text import read_whole

    try:
        with click.open_file(name, "rb") as file:
            return parse_offsets(read_whole(file))
    except ValueError as error:
        raise UnknownOption(f"--from-file: {error}") from None


async def _check(client: AsyncClient, offsets: dict[TopicPartition, int]) -> None:
    """Validate the new offsets for a dry run, raising the errors that --execute would get."""
    from quorumlog.client.base.errors import InvalidRequest, UnknownPartition

    if not offsets:
        raise InvalidRequest("the group has no partitions", hint="name a topic with --topic")
    names = {place.topic for place in offsets}
    topics = {name: await client.describe_topic(name, consistency="linearizable") for name in sorted(names)}
    for (name, number), offset in offsets.items():
        partitions = topics[name].partitions
        if number >= len(partitions):
            raise UnknownPartition(f"{name} has partitions 0 to {len(partitions) - 1}, got {number}")
        if offset > (end := partitions[number].high_watermark):
            raise InvalidRequest(f"{name}/{number}: offset {offset} is beyond the end offset, {end}")


@command(
    "export",
    "",
    CONNECTION,
    example=(
        "quorumlog group export billing > offsets.csv",
        "quorumlog group seek billing --from-file offsets.csv --execute",
    ),
)
@_one
async def export(options: Options) -> int:
    """Print a group's offsets, for `group seek --from-file`."""
    async with client_of(options) as client:
        group = await client.describe_group(options.group)
    for (topic, partition), offset in sorted(group.offsets.items()):
        print_result(f"{topic},{partition},{offset}")
    return 0
