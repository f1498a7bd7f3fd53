"""`quorumlog topic create | ls | describe | delete`; the other topic commands are in changes.py."""

from __future__ import annotations

import sys
from collections.abc import Sequence
from typing import TYPE_CHECKING, Any, TypeAlias

import click

from quorumlog.command.shell.common_options import CONFIRMATION, CONNECTION, CONSISTENCY, OUTPUT
from quorumlog.command.shell.completions import complete_topics
from quorumlog.command.shell.confirmation import declined
from quorumlog.command.shell.connection import client_of, run
from quorumlog.command.shell.ignored_options import warn_ignored
from quorumlog.command.shell.numbers import MAX_INT32, whole
from quorumlog.command.shell.parser import Group, Options, command
from quorumlog.command.terminal.open_transactions import open_transactions
from quorumlog.command.terminal.output import (
    format_size,
    pluralize,
    print_info,
    print_result,
    print_stderr,
    print_structured,
    print_table,
)
from quorumlog.command.topic.changes import (
    LIMITS,
    add_partitions,
    alter,
    check_record_limit,
    config_of,
    describe_settings,
    trim,
)

if TYPE_CHECKING:
    from quorumlog.client.admin.describe import PartitionMeasure, Topic
    from quorumlog.client.aio import AsyncClient

Measures: TypeAlias = "tuple[PartitionMeasure, ...]"


_existing = click.argument("topics", nargs=-1, required=True, metavar="NAME", shell_complete=complete_topics)


@command(
    "create",
    "",
    OUTPUT,
    CONNECTION,
    example=(
        "quorumlog topic create orders --partitions 3",
        "quorumlog topic create clicks -c retention=7d -c retention_bytes=10GB",
    ),
)
@click.argument("topics", nargs=-1, required=True, metavar="NAME")
@click.option(
    "-p",
    "--partitions",
    type=whole(1, MAX_INT32),
    default=1,
    metavar="N",
    help="partitions of each topic (default: 1)",
)
@LIMITS
@click.option("--if-not-exists", is_flag=True, help="succeed if the topic exists")
async def create(options: Options) -> int:
    """Create topics."""
    created: list[Topic] = []
    config = config_of(options.config)
    try:
        async with client_of(options) as client:
            await check_record_limit(client, config)
            for name in options.topics:
                if options.if_not_exists:
                    created.append(await client.ensure_topic(name, options.partitions, config=config))
                    _warn_if_different(created[-1], options.partitions, config)
                else:
                    created.append(await client.create_topic(name, options.partitions, config=config))
    finally:  # if one fails, the topics before it exist
        if created and not print_structured(created, options.output):
            for topic in created:
                settings = ", ".join((f"partitions={len(topic.partitions)}", *describe_settings(topic)))
                print_result(
                    f"{'ensured' if options.if_not_exists else 'created'} topic {topic.name} ({settings})"
                )
    return 0


def _warn_if_different(topic: Topic, partitions: int, config: dict[str, Any]) -> None:
    from quorumlog.client.admin.topic_limits import TopicLimits
    from quorumlog.proto.entry_pb2 import CLEANUP_COMPACT, CLEANUP_DELETE

    reason = f"on {topic.name}: it exists with other settings"
    if len(topic.partitions) != partitions:
        warn_ignored(reason, "partitions")
    cleanup = CLEANUP_COMPACT if topic.cleanup == "compact" else CLEANUP_DELETE
    wanted = TopicLimits().with_config(config).to_message().ListFields()
    if any(
        value != (cleanup if field.name == "cleanup" else getattr(topic, field.name))
        for field, value in wanted
    ):
        warn_ignored(reason, "config")


@command(
    "ls",
    "",
    OUTPUT,
    CONSISTENCY,
    CONNECTION,
    aliases=("list",),
    example=("quorumlog topic ls", "quorumlog topic ls -o wide      with sizes, ids and offsets"),
)
async def list_topics(options: Options) -> int:
    """List topics."""
    async with client_of(options) as client:
        topics = await client.list_topics(consistency=options.consistency)
        measures = [] if options.output == "text" else await _measured(client, topics)
    if print_structured([_whole(*each) for each in zip(topics, measures, strict=False)], options.output):
        return 0
    if not topics:
        print_info("no topics yet; create one: quorumlog topic create NAME")
        return 0
    titles = ["TOPIC", "PARTITIONS", "RECORDS", "CREATED"]
    rows: list[list[object]] = [
        [topic.name, len(topic.partitions), _records(topic, topic.records), _time(topic.created_ms)]
        for topic in topics
    ]
    if options.output == "wide":
        titles += ["SIZE", "OLDEST", "NEWEST", "TOPIC ID", "OFFSETS"]
        rows = [
            [*row, *_summed(measure), topic.topic_id, _offsets(topic)]
            for row, topic, measure in zip(rows, topics, measures, strict=True)
        ]
    print_table(titles, rows)
    return 0


async def _measured(client: AsyncClient, topics: Sequence[Topic]) -> list[Measures]:
    """Return the partition sizes of each topic; an empty tuple if it has just been deleted."""
    from quorumlog.client.base.errors import UnknownTopic

    measures: list[Measures] = []
    for topic in topics:
        try:
            measures.append(await client.measure_topic(topic.name))
        except UnknownTopic:
            measures.append(())
    return measures


def _whole(topic: Topic, measures: Measures) -> dict[str, Any]:
    """Return a topic with the sizes and times of its partitions."""
    import dataclasses

    value = dataclasses.asdict(topic)
    for partition, measure in zip(value["partitions"], measures, strict=False):
        partition |= dataclasses.asdict(measure)
    return value


def _summed(measures: Measures) -> tuple[str | None, str | None, str | None]:
    """Return size, oldest and newest time of a topic, for a table."""
    filled = [each for each in measures if each.last_append_time_ms]
    if not filled:
        return None, None, None
    oldest = min(each.first_append_time_ms for each in filled)
    newest = max(each.last_append_time_ms for each in filled)
    return format_size(sum(each.bytes for each in filled)), _time(oldest), _time(newest)


def _records(topic: Topic, offsets: int) -> str:
    """Format a number of offsets as a record count: "<=N" if compaction may have left gaps."""
    has_gaps = topic.cleanup == "compact" and topic.archived is not None and offsets > 0
    return f"<={offsets}" if has_gaps else str(offsets)


def _time(time_ms: int) -> str:
    import datetime as dt

    return f"{dt.datetime.fromtimestamp(time_ms / 1000):%Y-%m-%d %H:%M:%S}"


def _offsets(topic: Topic) -> str:
    """Format each partition's offset range as START:END (END is exclusive), as `consume -o` takes it."""
    return " ".join(f"{each.start_offset}:{each.high_watermark}" for each in topic.partitions)


@command(
    "describe",
    "show the partitions and retention of topics",
    OUTPUT,
    CONSISTENCY,
    CONNECTION,
    example="quorumlog topic describe orders -o json",
)
@_existing
async def describe(options: Options) -> int:
    """Show the partitions and retention of topics.

    Sizes are those stored on one node. After a compaction, RECORDS is an upper bound, shown as <=N. With
    -o wide, the command adds each topic's id and creation time.
    """
    async with client_of(options) as client:
        topics = [
            await client.describe_topic(name, consistency=options.consistency) for name in options.topics
        ]
        measures = await _measured(client, topics)
    if print_structured([_whole(*each) for each in zip(topics, measures, strict=True)], options.output):
        return 0
    titles = ["TOPIC", "PARTITION", "START", "END", "RECORDS", "SIZE", "OLDEST", "NEWEST"]
    rows: list[list[object]] = [
        [
            topic.name,
            each.partition,
            each.start_offset,
            each.high_watermark,
            _records(topic, each.records),
            *_summed(measure[each.partition : each.partition + 1]),
            topic.topic_id,
            _time(topic.created_ms),
        ]
        for topic, measure in zip(topics, measures, strict=True)
        for each in topic.partitions
    ]
    if options.output == "wide":
        print_table([*titles, "TOPIC ID", "CREATED"], rows)
    else:
        print_table(titles, [row[: len(titles)] for row in rows])
    for topic, measure in zip(topics, measures, strict=True):
        if settings := ", ".join(describe_settings(topic)):
            print_info(f"{topic.name}: {settings}")
        for line in open_transactions(topic):
            print_info(line)
        if tiered := topic.tiered:
            local, remote = format_size(tiered.local_bytes), format_size(tiered.remote_bytes)
            backlog = format_size(tiered.backlog_bytes)
            print_info(f"{topic.name}: local: {local}, remote: {remote}, upload backlog: {backlog}")
        elif archived := topic.archived:
            size = format_size(archived.bytes)
            retained = f"{pluralize(archived.records, 'record')} ({size})" if archived.records else size
            action = "compaction" if topic.cleanup == "compact" else "archive rewrite"
            when = _time(archived.time_ms)
            print_info(f"{topic.name}: last {action}: {when}, {retained} retained")
        if dead := sum(each.dead_bytes for each in measure):
            print_info(f"{topic.name}: {format_size(dead)} of deleted records not yet reclaimed from disk")
    return 0


@command(
    "delete", "", OUTPUT, CONFIRMATION, CONNECTION, aliases=("rm",), example="quorumlog topic delete orders"
)
@_existing
def delete(options: Options) -> int:
    """Delete topics and their records."""
    names = ", ".join(options.topics)
    topic_ids = run(_preview, options) if not options.yes and sys.stdin.isatty() else {}
    code = declined(options, f"deleting {names}", f"delete {names} with all records")
    return run(_delete, topic_ids, options) if code is None else code


async def _preview(options: Options) -> dict[str, int]:
    """Print the size of each topic, and return their ids, so that only these topics are deleted."""
    topic_ids = {}
    async with client_of(options) as client:
        for name in options.topics:
            topic = await client.describe_topic(name, consistency="linearizable")
            print_stderr(f"{name}: {pluralize(topic.records, 'record')}")
            topic_ids[name] = topic.topic_id
    return topic_ids


async def _delete(topic_ids: dict[str, int], options: Options) -> int:
    async with client_of(options) as client:
        for name in options.topics:
            await client.delete_topic(name, topic_id=topic_ids.get(name))
            if not print_structured({"deleted": name}, options.output):
                print_result(f"{name}: deleted")
    return 0


topic = Group(
    "topic",
    "Create, list, change and delete topics.",
    create,
    list_topics,
    describe,
    alter,
    add_partitions,
    trim,
    delete,
)
