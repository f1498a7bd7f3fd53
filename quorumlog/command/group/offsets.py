"""`quorumlog group seek | export`: where a group goes on."""

from __future__ import annotations

import datetime as dt
from typing import TYPE_CHECKING

import click

from quorumlog.command.shell.common_options import CONNECTION, OUTPUT
from quorumlog.command.shell.completions import complete_files, complete_groups, complete_topics
from quorumlog.command.shell.connection import client_of
from quorumlog.command.shell.options import Options
from quorumlog.command.shell.parser import command
from quorumlog.command.terminal.output import counted, note, print_structured, print_table, say
from quorumlog.command.terminal.times import local, readable

if TYPE_CHECKING:
    from quorumlog.client.aio import AsyncClient
    from quorumlog.client.base.topic_partition import TopicPartition

_one = click.argument("group", metavar="GROUP", shell_complete=complete_groups)

_SEEK = """\
Have a group go on elsewhere, also while it reads.

Without --execute the command only shows what would change.

Values of --to:
  start  end   the first record there is; only new records
  N  +N  -N    offset N; skip the first N records; only the last N records
  @TIME        the first record appended at TIME or later; see quorumlog consume
"""


@command(
    "seek",
    "have a group go on elsewhere, also while it reads",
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
@click.option("--to", metavar="WHERE", help="see above")
@click.option(
    "--topic",
    "topics",
    multiple=True,
    metavar="TOPIC",
    shell_complete=complete_topics,
    help="only this topic; may be repeated (default: all of the group)",
)
@click.option(
    "--from-file",
    metavar="FILE",
    shell_complete=complete_files,
    help="offsets as `quorumlog group export` has written them; -: stdin",
)
@click.option("--execute", is_flag=True, help="do it")
async def seek(options: Options) -> int:
    async with client_of(options) as client:
        offsets = await _wanted(client, options)
        before = (await client.describe_group(options.group)).offsets
        if not options.execute:
            await _check(client, offsets)
        moves = [offset - before.get(place, offset) for place, offset in offsets.items()]
        skipped, again = sum(max(0, each) for each in moves), sum(max(0, -each) for each in moves)
        note(f"{options.group}: {counted(skipped, 'record')} to skip, {again:,} to redeliver")
        if options.execute:
            await client.seek_group(options.group, offsets)
    changes = [
        {"topic": place.topic, "partition": place.partition, "before": before.get(place), "offset": offset}
        for place, offset in sorted(offsets.items())
    ]
    if not print_structured(changes, options.output):
        print_table(["TOPIC", "PARTITION", "BEFORE", "OFFSET"], [list(each.values()) for each in changes])
    if not options.execute:
        note("nothing was changed: add --execute")
    return 0


async def _wanted(client: AsyncClient, options: Options) -> dict[TopicPartition, int]:
    """Return the offsets that the options name. Raises UnknownOption."""
    from quorumlog.client.base.errors import UnknownOption
    from quorumlog.command.shell.offset_range import parse_place

    if (options.to is None) == (options.from_file is None):
        raise UnknownOption("give either --to or --from-file", hint="see quorumlog group seek --help")
    if options.from_file is not None:
        offsets = _read(options.from_file)
        topics = options.topics or {place.topic for place in offsets}
        if missing := sorted(set(topics) - {place.topic for place in offsets}):
            raise UnknownOption(f"--topic: the file has no offset of {', '.join(missing)}")
        return {place: offset for place, offset in offsets.items() if place.topic in topics}
    where = parse_place(options.to, "--to")
    if isinstance(where, dt.datetime):
        note(f"{options.to} is {readable(local(where))}")
    return await client.group_offsets_at(options.group, where, topics=options.topics or None)


def _read(name: str) -> dict[TopicPartition, int]:
    from quorumlog.client.base.errors import UnknownOption
    from quorumlog.command.group.offsets_file import parse_offsets
    from quorumlog.proto.text import read_whole

    try:
        with click.open_file(name, "rb") as file:
            return parse_offsets(read_whole(file))
    except ValueError as error:
        raise UnknownOption(f"--from-file: {error}") from None


async def _check(client: AsyncClient, offsets: dict[TopicPartition, int]) -> None:
    """Raise what the leader would raise with --execute."""
    from quorumlog.client.base.errors import InvalidRequest, UnknownPartition

    if not offsets:
        raise InvalidRequest("offsets: the group has no partitions", hint="name a topic with --topic")
    names = {place.topic for place in offsets}
    topics = {name: await client.describe_topic(name, consistency="linearizable") for name in sorted(names)}
    for (name, number), offset in offsets.items():
        partitions = topics[name].partitions
        if number >= len(partitions):
            raise UnknownPartition(f"{name} has partitions 0 to {len(partitions) - 1}, got {number}")
        if offset > (end := partitions[number].high_watermark):
            raise InvalidRequest(f"{name}/{number}: offset: at most {end}, got {offset}")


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
    """Print the offsets of a group, as lines that `group seek --from-file` takes."""
    async with client_of(options) as client:
        group = await client.describe_group(options.group)
    for (topic, partition), offset in sorted(group.offsets.items()):
        say(f"{topic},{partition},{offset}")
    return 0
