"""`quorumlog consume` and `quorumlog tail`: print the records of topics."""

from __future__ import annotations

import os
import re
import sys
from collections.abc import Awaitable, Callable, Sequence
from functools import partial
from typing import TYPE_CHECKING

import click

from quorumlog.command.shell.common_options import CONNECTION, CONSISTENCY
from quorumlog.command.shell.completions import complete_groups, complete_replicas, complete_topics
from quorumlog.command.shell.connection import client_of
from quorumlog.command.shell.ignored_options import warn_ignored
from quorumlog.command.shell.numbers import MAX_INT32, MAX_INT63, whole
from quorumlog.command.shell.parser import Options, command

if TYPE_CHECKING:
    from quorumlog.client.aio import AsyncClient
    from quorumlog.client.base.records import RecordBatch
    from quorumlog.client.consumer.consumer import AsyncConsumer
    from quorumlog.client.consumer.starts import Start

_TAIL_COUNT = 10  # as tail(1)

_CONSUME = """\
Print the records of topics from the start, then wait for new ones.

It runs until Ctrl-C (exit code 130), or until the limit set by -n, -e, -o or --timeout-ms (exit code 0).
Records of one partition stay in order. By default, it prints each record's value on a line.

Values of -o:
  start        from the first record (default)
  end          only new records
  N  +N  -N    from offset N; skip the first N records; only the last N records
  N:M          from N up to but excluding M; N and M as above; also N: and :M.
               It waits until each partition has reached M, unless -e is given
  :end         up to the current end, as with -e
  @TIME        from the first record appended at TIME or later
  @TIME:TIME   up to the second time; it can also be `end`, or a duration: 1h30m
  @:TIME       from the start up to TIME
  TIME is 2025-01-31, 2025-01-31T12:00 (local), 2025-01-31T12:00Z, seconds or
  milliseconds since 1970 (10 or 13 digits), or relative to now: -90s -1h30m -2d

Offsets and counts apply to each partition. With -r the newest record comes first, and reading stops at the
oldest. With --exact-key, -o can be start, end, @TIME or -N, which counts the key's records.
"""
_TAIL = f"""\
Print the last records of topics, then wait for new ones, as tail -f does for a file.

It runs until Ctrl-C (exit code 130), or until the limit set by -e or --timeout-ms (exit code 0). It
is short for `quorumlog consume -o -{_TAIL_COUNT}`.
"""
_FORMAT = """\
Placeholders for templates in -f, as in kcat:
  %t topic      %p partition    %o offset    %T timestamp in ms
  %k key        %v, %s value    %K, %V, %S length of key or value; -1: null
  %d timestamp as a date        %d{...} in a format of strftime: %d{%H:%M:%S}
  %h headers as name=value,...  %H number of headers
  %h{...}       a template for each header: %k is its name, %v its value
  %%            a percent sign; \\n \\t \\r \\0 \\\\ \\} \\xHH are bytes
  End the template with \\n to print each record on a line.
"""


def _format(text: str) -> str:
    if text in ("text", "json", "pretty") or "%" in text:
        return text
    raise click.BadParameter(
        f"expected text, json, pretty or a template such as '%k %v', got {text!r}; -f means --format, "
        "and topics are followed by default"
    )


def _pattern(text: str) -> re.Pattern[bytes]:
    try:
        return re.compile(os.fsencode(text))
    except re.error as error:
        raise click.BadParameter(f"{text!r} is not a regular expression: {error}") from None


_READING = (
    click.Argument(["topics"], nargs=-1, required=True, metavar="TOPIC", shell_complete=complete_topics),
    click.Option(
        ["-f", "--format"],
        type=_format,
        default="text",
        metavar="FORMAT",
        help="print each record as text (its value; the default), json (one line), pretty (multi-line), or "
        "a template, see below",
    ),
    click.Option(["-J", "as_json"], is_flag=True, help="same as --format json"),
    click.Option(
        ["--key"],
        type=_pattern,
        metavar="REGEX",
        help="only records whose key matches this regular expression",
    ),
    click.Option(
        ["--exact-key"],
        metavar="KEY",
        help="only the records of this key, in the order of the log; unlike --key, it needs no scan",
    ),
    click.Option(
        ["--value"],
        type=_pattern,
        metavar="REGEX",
        help="only records whose value matches this regular expression",
    ),
    click.Option(
        ["--regex"],
        is_flag=True,
        help="TOPIC is a regular expression: read all existing topics whose whole name matches",
    ),
    click.Option(
        ["--meta-only"], is_flag=True, help="print JSON with the size of the value instead of the value"
    ),
    click.Option(["-e", "--exit"], is_flag=True, help="stop at the topic's current end"),
    click.Option(
        ["--timeout-ms"],
        type=whole(0, MAX_INT63),
        metavar="MS",
        help="stop after this time without a record",
    ),
    click.Option(
        ["-p", "--partition"],
        type=whole(0, MAX_INT32),
        multiple=True,
        metavar="N",
        help="only this partition; may be repeated (default: all)",
    ),
    click.Option(
        ["--from", "node"],
        metavar="NODE",
        shell_complete=complete_replicas,
        help="replica to read from: any (default), leader, follower, nearest, a node's id, or host:port",
    ),
    *CONSISTENCY,
    click.Option(
        ["--after"],
        metavar="TOKEN",
        help="session token of a write that this read must see; `produce -o json` prints it",
    ),
)


@command(
    "consume",
    "",
    _READING,
    CONNECTION,
    help=_CONSUME,
    notes=_FORMAT,
    example=(
        "quorumlog consume orders -e                 all existing records",
        "quorumlog consume orders -o @-1h:end -J     the last hour, as JSON lines",
        "quorumlog consume orders -r -n 1            the newest record",
        "quorumlog consume orders --exact-key bob    the records of one key",
        "quorumlog consume orders --key '^table-'    those of several keys",
        "quorumlog consume 'logs\\..*' --regex -f pretty",
        "quorumlog consume orders -p 0 -o 100:200    offsets 100 to 199 of a partition",
        "quorumlog consume orders -f '%T %k %v\\n'    with times and keys",
        "quorumlog consume orders -g billing         as one of several workers",
    ),
)
@click.option(
    "-o", "--offset", default="start", metavar="WHERE", help="offsets or times to read (default: start)"
)
@click.option("--from-beginning", is_flag=True, help="same as -o start")
@click.option(
    "-n",
    "--num",
    "--max-messages",
    type=whole(0, MAX_INT63),
    metavar="N",
    help="stop after N records in total",
)
@click.option("-r", "--reverse", is_flag=True, help="newest record first, in each partition")
@click.option(
    "-g",
    "--group",
    metavar="GROUP",
    shell_complete=complete_groups,
    help="join this consumer group, and resume at its committed offsets; -o applies only to partitions "
    "without one",
)
@click.option(
    "--skip-missing",
    is_flag=True,
    help="continue if compaction has removed tombstones after the start offset, or if records were deleted "
    "before the group read them",
)
async def consume(options: Options) -> int:
    if options.from_beginning:
        warn_ignored("with --from-beginning", "offset")
        options.offset = "start"
    from quorumlog.command.shell.offset_range import parse_offset

    wanted = parse_offset(options.offset)
    end: Start | None = wanted.end
    if options.exit and end is None:
        end = "latest"
    if options.group is not None:
        _check_group(options, end)
    return await _print(
        options,
        wanted.start,
        end,
        options.num,
        reverse=options.reverse,
        group=options.group,
        skips=options.skip_missing,
    )


@command(
    "tail",
    "",
    _READING,
    CONNECTION,
    help=_TAIL,
    notes=_FORMAT,
    example=(
        "quorumlog tail orders                    the last 10 records, then new ones",
        "quorumlog tail orders --exact-key bob    the same for one key",
        "quorumlog tail orders payments -n 0      only new records",
        "quorumlog tail orders -n 100 -e | less   the last 100 records, then stop",
    ),
)
@click.option(
    "-n",
    "--lines",
    type=whole(0, MAX_INT63),
    default=_TAIL_COUNT,
    metavar="N",
    help=f"start with the last N records of each partition, or of --exact-key (default: {_TAIL_COUNT})",
)
async def tail(options: Options) -> int:
    start: Start = -options.lines or "latest"
    return await _print(options, start, "latest" if options.exit else None, None, reverse=False, skips=True)


async def _print(
    options: Options,
    start: Start,
    end: Start | None,
    most: int | None,
    *,
    reverse: bool,
    skips: bool,
    group: str | None = None,
) -> int:
    """Print records until the record count, the end offset or the idle timeout is reached."""
    from quorumlog.command.consume.group_end import POLL_MS, GroupEnd, end_offsets
    from quorumlog.command.consume.one_key import check_options, print_key
    from quorumlog.command.consume.printer import Selection, cancel_on_broken_pipe, show_of
    from quorumlog.command.consume.range_end import RangeEnd
    from quorumlog.command.terminal.open_transactions import noting_open_transactions

    selection = Selection(options.key, options.value)
    if options.format != "json" and (options.as_json or (options.meta_only and "%" not in options.format)):
        warn_ignored("with -J or --meta-only", "format")
    format_ = "json" if options.as_json else options.format
    show = show_of(format_, meta_only=options.meta_only, selection=selection)
    left = sys.maxsize if most is None else most
    if options.exact_key is not None:
        check_options(options, start, end)
        async with client_of(options) as client:
            await print_key(client, options, show, start, end, left, reverse=reverse, skips=skips)
        return 0
    async with client_of(options) as client:
        topics = await _matching(client, options.topics) if options.regex else options.topics
        consumer_of: Callable[..., AsyncConsumer] = partial(  # type: ignore[assignment] # an overload
            client.consumer,
            *topics,
            partitions=options.partition or None,
            from_node=options.node,
            consistency=options.consistency,
            after=options.after,
        )
        end_offset = end if isinstance(end, int) and end >= 0 else None  # no other end can be in the future
        ends: dict[tuple[str, int], int] = {}
        if end_offset is not None and options.exit:
            async with consumer_of(start="latest", end="latest") as probe:
                ends = {place: min(each, end_offset) for place, each in (await probe.end_offsets()).items()}
        consumer = consumer_of(
            start=start,
            end=None if group else ends or end,
            reverse=reverse,
            strict=not skips,
            group=group,
            on_gap=(lambda *_: None) if skips else None,  # the client logs a warning
            config={"commit_interval_ms": POLL_MS} if group and end else None,
        )
        getbatch: Callable[[int | None], Awaitable[RecordBatch | None]] = partial(
            consumer.getbatch, merged=True
        )
        if group and end:
            getbatch = GroupEnd(client, consumer, group, await end_offsets(client, topics)).getbatch
        elif end_offset is not None and not options.exit:
            getbatch = RangeEnd(consumer, end_offset).getbatch
        awaited = topics if end is not None or reverse else ()
        async with consumer, cancel_on_broken_pipe(), noting_open_transactions(client, awaited):
            while left:
                batch = await getbatch(options.timeout_ms)
                if batch is None:
                    break
                shown = show(batch, left)
                left -= shown
                if group and not left:  # the group resumes after the last printed record
                    last = selection.records(batch)[shown - 1]
                    await consumer.seek(batch.topic, batch.partition, last.offset + 1)
    return 0


async def _matching(client: AsyncClient, patterns: Sequence[str]) -> list[str]:
    """Return the topics whose whole names match a pattern. Raises UnknownOption if there are none."""
    from quorumlog.client.base.errors import UnknownOption
    from quorumlog.client.consumer.group.expressions import Expressions

    expressions = Expressions([re.compile(os.fsdecode(_pattern(each).pattern)) for each in patterns])
    names = [topic.name for topic in await client.list_topics()]
    found = await expressions.matching(names)
    if not found:
        raise UnknownOption(
            f"--regex: no topic matches {' or '.join(patterns)}", hint="list the topics: quorumlog topic ls"
        )
    return found


def _check_group(options: Options, end: Start | None) -> None:
    from quorumlog.client.base.errors import UnknownOption

    if options.reverse or options.partition:
        raise UnknownOption("--group cannot be combined with --reverse or --partition")
    if end not in (None, "latest"):
        raise UnknownOption(
            f"--group does not support an end position, as in --offset {options.offset}; use --exit or --num"
        )
