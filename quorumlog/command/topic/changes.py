"""`quorumlog topic alter | add-partitions | trim`: change an existing topic."""

from __future__ import annotations

import datetime as dt
from collections.abc import Sequence
from typing import TYPE_CHECKING, Any

import click

from quorumlog.command.shell.common_options import CONFIRMATION, CONNECTION, OUTPUT
from quorumlog.command.shell.completions import complete_topics
from quorumlog.command.shell.confirmation import declined
from quorumlog.command.shell.connection import client_of, run
from quorumlog.command.shell.numbers import MAX_INT32, size, whole
from quorumlog.command.shell.parser import Options, command
from quorumlog.command.shell.retention_preview import declined_loss, topic_loss
from quorumlog.command.terminal.output import (
    format_size,
    format_time,
    pluralize,
    print_info,
    print_result,
    print_stderr,
    print_structured,
    to_local_time,
)
from quorumlog.proto.units import exact_duration, exact_size

if TYPE_CHECKING:
    from quorumlog.client.admin.describe import Topic
    from quorumlog.client.admin.trims import TrimPlan
    from quorumlog.client.aio import AsyncClient
    from quorumlog.command.shell.offset_range import Bound

_DEFAULTS = {"max_compaction_lag": "7d", "delete_retention": "1d"}  # the client fills these in

LIMITS = click.option(
    "-c",
    "--config",
    "config",
    multiple=True,
    metavar="KEY=VALUE",
    help="a topic setting (may be repeated), such as retention=7d, retention_bytes=10GB, "
    "retention_records=1000000, cleanup=compact, local_retention=1d or max_record_bytes=100KB; "
    "retention applies per partition; Kafka's setting names also work",
)
_one = click.argument("topic", metavar="NAME", shell_complete=complete_topics)


def config_of(given: Sequence[str]) -> dict[str, Any]:
    """Parse the --config options into the client's `config`. Raises BadParameter."""
    config: dict[str, Any] = {}
    for each in given:
        key, found, value = each.partition("=")
        if not found or not key:
            raise click.BadParameter(f"expected KEY=VALUE, got {each[:40]!r}", param_hint="--config")
        if key in config:
            print_stderr(f"warning: --config {key} is given twice; only the last value is used")
        is_number = value.removeprefix("-").isdecimal() and value.isascii()
        if is_number:
            config[key] = int(value)
        else:
            config[key] = size(value) if key.replace(".", "_").endswith("bytes") else value
    return config


async def check_record_limit(client: AsyncClient, config: dict[str, Any]) -> None:
    """Reject a max_record_bytes above the nodes' own limit, which would still apply. Raises UnknownOption."""
    from quorumlog.client.admin.topic_limits import TopicLimits
    from quorumlog.client.base.errors import PermissionDenied, UnknownOption

    wanted = TopicLimits().with_config(config).to_message().max_record_bytes
    try:
        settings = await client.settings() if wanted else ()
    except PermissionDenied:
        print_info(
            "note: the nodes' limits.record_bytes still caps record size; you lack permission to view it"
        )
        return
    for limit in (each.value for each in settings if each.key == "limits.record_bytes"):
        if wanted > size(limit):
            raise UnknownOption(
                f"max_record_bytes: expected at most {limit}, the limit of the nodes, "
                f"got {format_size(wanted)}",
                hint="first raise limits.record_bytes in the configuration of every node",
            )


def describe_settings(topic: Topic) -> list[str]:
    """Return a topic's non-default settings as KEY=VALUE, in the syntax of --config."""
    settings = {
        "cleanup": topic.cleanup == "compact" and "compact",
        "retention": topic.retention_ms and exact_duration(topic.retention_ms),
        "retention_bytes": topic.retention_bytes and exact_size(topic.retention_bytes),
        "retention_records": topic.retention_records,
        "min_compaction_lag": topic.min_compaction_lag_ms and exact_duration(topic.min_compaction_lag_ms),
        "max_compaction_lag": exact_duration(topic.max_compaction_lag_ms),
        "delete_retention": exact_duration(topic.delete_retention_ms),
        "max_record_bytes": topic.max_record_bytes and exact_size(topic.max_record_bytes),
        "local_retention": topic.local_retention_ms and exact_duration(topic.local_retention_ms),
        "local_retention_bytes": topic.local_retention_bytes and exact_size(topic.local_retention_bytes),
    }
    return [f"{key}={value}" for key, value in settings.items() if value and value != _DEFAULTS.get(key)]


@command(
    "alter",
    "change a topic's retention and other settings",
    OUTPUT,
    CONFIRMATION,
    CONNECTION,
    example=(
        "quorumlog topic alter orders -c retention=7d",
        "quorumlog topic alter orders -c retention=0s      keep everything again",
    ),
)
@_one
@LIMITS
def alter(options: Options) -> int:
    """Change a topic's retention and other settings.

    Records beyond a new limit become unreadable within seconds. If several limits are set, all of them apply.
    The command asks before it applies a change that deletes existing records. A script must pass --yes.
    """
    from quorumlog.client.admin.topic_limits import refuse_partitions

    config = config_of(options.config)
    refuse_partitions(config, "run `quorumlog topic add-partitions`")
    topic_id: int | None = None  # of the topic that the user is asked about

    async def loss(client: AsyncClient) -> str:
        nonlocal topic_id
        topic = await client.describe_topic(options.topic, consistency="linearizable")
        topic_id = topic.topic_id
        return await topic_loss(client, topic, config)

    code = declined_loss(options, loss)
    return run(_alter, config, topic_id, options) if code is None else code


async def _alter(config: dict[str, Any], topic_id: int | None, options: Options) -> int:
    async with client_of(options) as client:
        await check_record_limit(client, config)
        topic = await client.alter_topic(options.topic, config=config, topic_id=topic_id)
    if not print_structured(topic, options.output):
        print_result(
            f"updated topic {topic.name} ({', '.join(describe_settings(topic)) or 'no retention limit'})"
        )
    return 0


@command(
    "add-partitions",
    "add partitions to a topic",
    OUTPUT,
    CONNECTION,
    example="quorumlog topic add-partitions orders --partitions 12",
)
@_one
@click.option(
    "-p",
    "--partitions",
    type=whole(1, MAX_INT32),
    required=True,
    metavar="N",
    help="the new total number of partitions",
)
@click.option(
    "--force",
    is_flag=True,
    help="proceed even if the topic has records with keys or is compacted, "
    "although keys move to other partitions",
)
async def add_partitions(options: Options) -> int:
    """Add partitions to a topic.

    A key may then map to a different partition, so its new records are not ordered after its old ones, and
    compaction never deletes its old values. A topic whose records have keys therefore requires --force.
    """
    async with client_of(options) as client:
        topic = await client.add_partitions(options.topic, options.partitions, force=options.force)
    if not print_structured(topic, options.output):
        print_result(f"{topic.name}: {pluralize(len(topic.partitions), 'partition')}")
    return 0


@command(
    "trim",
    "delete the oldest records of a topic",
    OUTPUT,
    CONFIRMATION,
    CONNECTION,
    example=(
        "quorumlog topic trim orders --before @-30d      what is older than 30 days",
        "quorumlog topic trim orders --partition 2 --before 5000",
    ),
)
@_one
@click.option(
    "--before",
    required=True,
    metavar="WHERE",
    help="delete the records before this offset or @TIME, which needs a zone; -N keeps the last N records, "
    "and `end` none; see `consume -o`",
)
@click.option(
    "--partition",
    type=whole(0, MAX_INT32),
    metavar="N",
    help="only this partition (default: all); required with an offset if the topic has several",
)
@click.option(
    "--waiting-jobs",
    type=click.Choice(["keep", "drop"]),
    help="what happens to a queue's delayed jobs and retries before that position "
    "(default: a trim up to the queue's offset keeps them, and a further one is refused)",
)
def trim(options: Options) -> int:
    """Delete the oldest records of a topic. They become unreadable at once."""
    from quorumlog.command.shell.offset_range import parse_place

    before = parse_place(options.before, "--before")
    plan = run(_plan, before, options)
    shown = format_time(to_local_time(before)) if isinstance(before, dt.datetime) else options.before
    is_relative = isinstance(before, int) and before < 0
    kept = f"keeping the last {shown[1:]} per partition" if is_relative else f"before {shown}"
    total = sum(
        max(len(offsets), plan.topic.partitions[number].records) for number, offsets in plan.offsets.items()
    )
    announce = print_info if options.yes else print_stderr
    announce(f"{plan.topic.name}: deleting {plan.records:,} of {pluralize(total, 'record')}, {kept}")
    if plan.waiting_jobs:
        fate = {"drop": "will never run", "keep": "will still run", None: "found; see --waiting-jobs"}
        announce(f"{pluralize(plan.waiting_jobs, 'waiting job')} {fate[options.waiting_jobs]}")
    code = declined(options, f"trimming {options.topic}", "delete them")
    return run(_trim, plan, options) if code is None else code


async def _plan(before: Bound, options: Options) -> TrimPlan:
    async with client_of(options) as client:
        return await client.trim_topic(options.topic, before, partition=options.partition, dry_run=True)


async def _trim(plan: TrimPlan, options: Options) -> int:
    async with client_of(options) as client:
        topic = await client.trim_topic(options.topic, plan, waiting_jobs=options.waiting_jobs)
    if not print_structured(topic, options.output):
        print_result(f"{topic.name}: {pluralize(topic.records, 'record')} left")
    return 0
