"""`quorumlog group ls | describe | explain | lag | seek | export | set | delete`; queues: see queue.py."""

from __future__ import annotations

import time
from collections import Counter
from collections.abc import Iterable, Iterator, Sequence
from dataclasses import asdict
from fnmatch import fnmatchcase
from typing import TYPE_CHECKING, Any, TypeAlias

import click

from quorumlog.command.group.offsets import export, seek
from quorumlog.command.group.queue import cancel, describe_queue, pause, peek, redrive, resume
from quorumlog.command.shell.common_options import CONFIRMATION, CONNECTION, CONSISTENCY, OUTPUT
from quorumlog.command.shell.completions import complete_groups, complete_topics
from quorumlog.command.shell.confirmation import declined
from quorumlog.command.shell.connection import client_of, run
from quorumlog.command.shell.ignored_options import warn_ignored
from quorumlog.command.shell.numbers import seconds
from quorumlog.command.shell.parser import Group, OneOf, Options, command
from quorumlog.command.terminal.output import (
    pluralize,
    print_info,
    print_result,
    print_stderr,
    print_structured,
    print_table,
)
from quorumlog.proto.units import exact_duration

if TYPE_CHECKING:
    from quorumlog.client.admin.describe_groups import Group as ConsumerGroup
    from quorumlog.client.admin.describe_groups import GroupEvent, GroupPartition, GroupSummary
    from quorumlog.client.aio import AsyncClient

Lagging: TypeAlias = "ConsumerGroup | GroupPartition | GroupSummary"

_DESCRIBED_AT_ONCE = 32  # concurrent requests of `group ls`
_QUEUE_OPTIONS = (
    "max_attempts",
    "dead_letters",
    "handler_timeout",
    "max_in_flight",
    "max_per_second",
    "max_age",
    "weights",
)

_one = click.argument("group", metavar="GROUP", shell_complete=complete_groups)
_several = click.argument("groups", nargs=-1, required=True, metavar="GROUP", shell_complete=complete_groups)


@command("ls", "", OUTPUT, CONSISTENCY, CONNECTION, aliases=("list",), example="quorumlog group ls")
async def list_groups(options: Options) -> int:
    """List consumer groups."""
    import asyncio

    async with client_of(options) as client:
        groups = await client.list_groups(consistency=options.consistency)
        if print_structured([asdict(each) | {"lag": _shown_lag(each)} for each in groups], options.output):
            return 0
        rows = []
        for first in range(0, len(groups), _DESCRIBED_AT_ONCE):
            some = groups[first : first + _DESCRIBED_AT_ONCE]
            rows += await asyncio.gather(*(_list_row(client, each, options) for each in some))
    if not groups:
        print_info("no consumer groups yet; a consumer creates one: quorumlog consume TOPIC -g GROUP")
        return 0
    print_table(["GROUP", "KIND", "STATE", "MEMBERS", "PARTITIONS", "LAG"], rows)
    return 0


async def _list_row(client: AsyncClient, summary: GroupSummary, options: Options) -> list[object]:
    """Return a group's row for `group ls`, fetching its details if the summary is not enough."""
    from quorumlog.client.base.errors import PermissionDenied, UnknownGroup

    name, kind = summary.name, summary.kind
    if kind == "ordered" and not summary.members:
        return [name, kind, "empty", 0, summary.partitions, _lag_cell(summary)]
    try:
        group = await client.describe_group(name, consistency=options.consistency)
    except (PermissionDenied, UnknownGroup):
        return [name, kind, "-", summary.members, summary.partitions, _lag_cell(summary)]
    return [name, kind, _state(group), len(group.members), len(group.partitions), _lag_cell(group)]


@command("describe", "", OUTPUT, CONSISTENCY, CONNECTION, example="quorumlog group describe billing")
@_one
async def describe(options: Options) -> int:
    """Show a group's offset, lag and consumer for each partition."""
    async with client_of(options) as client:
        group = await client.describe_group(options.group, consistency=options.consistency)
    if print_structured(group, options.output):
        return 0
    if group.queue is not None:
        describe_queue(group)
        _print_summary(group)
        return 0
    names = {member.member_id: member.name for member in group.members}
    titles = ["TOPIC", "PARTITION", "OFFSET", "END", "LAG", "COMMITTED", "MEMBER"]
    rows: list[list[object]] = [
        [
            each.topic,
            each.partition,
            each.offset,
            each.end,
            _lag_cell(each),
            _time(each.committed_ms) if each.committed_ms else None,
            names.get(each.member_id),
            each.start,
            each.granted_at,
            each.metadata or None,
        ]
        for each in group.partitions
    ]
    if options.output == "wide":
        titles += ["START", "FENCE", "METADATA"]
    print_table(titles, [row[: len(titles)] for row in rows])
    busy = {each.member_id for each in group.partitions}
    idle = [member.name for member in group.members if member.member_id not in busy]
    _print_summary(group)
    if idle:
        print_info(f"idle members: {', '.join(idle)}")
    return 0


@command("explain", "", OUTPUT, CONSISTENCY, CONNECTION, example="quorumlog group explain billing")
@_one
async def explain(options: Options) -> int:
    """Show a group's recent events, and what it is waiting for."""
    async with client_of(options) as client:
        group = await client.describe_group(options.group, consistency=options.consistency)
    if print_structured({"events": group.events, "waits_for": _waits(group)}, options.output):
        return 0
    rows = [
        [_time(event.time_ms), event.kind, event.member, _places(event), event.reason]
        for event in group.events
    ]
    print_table(["TIME", "EVENT", "MEMBER", "PARTITIONS", "REASON"], rows)
    for line in _waits(group):
        print_result(line)
    return 0


@command(
    "lag",
    "",
    OUTPUT,
    CONSISTENCY,
    CONNECTION,
    example=("quorumlog group lag billing", "quorumlog group lag billing --most 1000 || alert"),
)
@_several
@click.option(
    "--most",
    type=int,
    metavar="N",
    help="exit with code 1 if a group's lag exceeds this many records, or is unknown",
)
async def lag(options: Options) -> int:
    """Show the lag of groups, in records and in time."""
    async with client_of(options) as client:
        groups = [
            await client.describe_group(name, consistency=options.consistency) for name in options.groups
        ]
    now_ms = time.time_ns() // 1_000_000
    found = [row for group in groups for row in _lags(group, now_ms)]
    if not print_structured(found, options.output):
        print_table(["GROUP", "TOPIC", "LAG", "HIGHEST LAG", "SECONDS"], _lag_rows(found))
    for group in groups:
        if unknown := sum(not each.has_lag for each in group.partitions):
            print_stderr(
                f"warning: lag of {group.name} is unknown in {pluralize(unknown, 'partition')}: no commit yet"
            )
        elif not group.has_lag:
            why = "no worker has joined this queue yet" if group.queue else "it has no offsets"
            print_stderr(f"warning: lag of {group.name} is unknown: {why}")
    return int(
        options.most is not None and any(not each.has_lag or each.lag > options.most for each in groups)
    )


def _seconds_or_default(text: str) -> float | str:
    return text if text == "default" else seconds(text)


@command(
    "set",
    "",
    CONNECTION,
    example=("quorumlog group set billing --start latest", "quorumlog group set billing --assignor range"),
)
@_one
@click.option(
    "--start",
    metavar="WHERE",
    help="where to start in a partition without a committed offset: earliest, latest or a time",
)
@click.option(
    "--assignor",
    type=OneOf(("sticky", "range")),
    help="sticky (the default) reassigns as few partitions as possible; range assigns the same partition "
    "numbers of all topics to one consumer",
)
@click.option(
    "--expires-after",
    metavar="DURATION",
    type=_seconds_or_default,
    help="delete the group once unused for this long, such as 90d; pass 0s to keep it forever, or "
    "`default` to keep it for as long as it needs its offsets",
)
@click.option(
    "--stall",
    metavar="DURATION",
    type=seconds,
    help="reassign a consumer's partitions if it does not poll for this long, such as 5m; 0s means never "
    "(default)",
)
@click.option(
    "--max-attempts",
    type=int,
    metavar="N",
    help="for queues with dead letters, the attempts before a job becomes one (0 for the default, 5)",
)
@click.option(
    "--dead-letters",
    metavar="TOPIC",
    shell_complete=complete_topics,
    help="for queues, the dead-letter topic; pass '' to have none and retry failed jobs indefinitely",
)
@click.option(
    "--handler-timeout",
    metavar="DURATION",
    type=seconds,
    help="for queues, how long a worker may take for one job (default: 10m)",
)
@click.option(
    "--max-in-flight", type=int, metavar="N", help="for queues, maximum jobs in flight (0 for no limit)"
)
@click.option(
    "--max-per-second", type=int, metavar="N", help="for queues, maximum jobs per second (0 for no limit)"
)
@click.option(
    "--max-age", metavar="DURATION", type=seconds, help="for queues, skip older jobs (0s for no limit)"
)
@click.option(
    "--weight",
    "weights",
    multiple=True,
    metavar="TOPIC=N",
    help="for queues, deliver N jobs of TOPIC for each job of another topic; may be repeated",
)
async def configure(options: Options) -> int:
    """Change the settings of a group."""
    async with client_of(options) as client:
        await client.configure_group(
            options.group,
            start=options.start,
            assignor=options.assignor,
            expires_after_ms="default" if options.expires_after == "default" else _ms(options.expires_after),
            stall_ms=_ms(options.stall),
            max_attempts=options.max_attempts,
            dead_letters=options.dead_letters,
            handler_timeout_ms=_ms(options.handler_timeout),
            max_in_flight=options.max_in_flight,
            max_per_second=options.max_per_second,
            max_age_ms=_ms(options.max_age),
            weights=_weights(options.weights),
        )
        group = await client.describe_group(options.group)
    if group.queue is None:
        warn_ignored(f"on {group.name}: it is not a queue", *_QUEUE_OPTIONS)
    print_result(f"updated group {group.name} ({_settings(group)})")
    return 0


@command(
    "delete", "", OUTPUT, CONFIRMATION, CONNECTION, aliases=("rm",), example="quorumlog group delete billing"
)
@_several
def delete(options: Options) -> int:
    """Delete groups and their offsets."""
    names = ", ".join(options.groups)
    code = declined(options, f"deleting {names}", f"delete {names} with all offsets")
    return run(_delete, options) if code is None else code


async def _delete(options: Options) -> int:
    async with client_of(options) as client:
        for name in options.groups:
            await client.delete_group(name)
            if not print_structured({"deleted": name}, options.output):
                print_result(f"{name}: deleted")
    return 0


def _ms(duration_s: float | None) -> int | None:
    return None if duration_s is None else int(duration_s * 1000)


def _weights(given: Sequence[str]) -> dict[str, int] | None:
    """Parse the --weight options; None leaves the weights unchanged. Raises UnknownOption."""
    from quorumlog.client.base.errors import UnknownOption

    weights = {}
    for each in given:
        topic, _, weight = each.partition("=")
        if not weight.isdigit():
            raise UnknownOption(f"--weight: expected TOPIC=N, got {each!r}")
        weights[topic] = int(weight)
    return weights or None


def _by_topic(group: ConsumerGroup) -> dict[str, list[GroupPartition]]:
    found: dict[str, list[GroupPartition]] = {}
    for each in group.partitions:
        found.setdefault(each.topic, []).append(each)
    return found


def _shown_lag(*parts: Lagging) -> int | None:
    """Return the total lag, which is a lower bound if it is partly unknown; None instead of a bound of 0."""
    total = sum(each.lag for each in parts)
    return total if total or all(each.has_lag for each in parts) else None


def _lag_text(lag: int | None, *, has_lag: bool) -> str:
    return "-" if lag is None else str(lag) if has_lag else f">={lag}"


def _lag_cell(part: Lagging) -> str:
    return _lag_text(_shown_lag(part), has_lag=part.has_lag)


def _lags(group: ConsumerGroup, now_ms: int) -> Iterator[dict[str, Any]]:
    """Yield the results of `group lag`, one per topic. Unknown values are None."""
    if not group.has_lag and all(each.has_lag for each in group.partitions):  # its topics are unknown
        unknown = dict.fromkeys(("topic", "lag", "highest", "seconds"))
        yield {"group": group.name, **unknown, "has_lag": False}
    for topic, partitions in _by_topic(group).items():
        total = _shown_lag(*partitions)
        yield {
            "group": group.name,
            "topic": topic,
            "lag": total,
            "highest": None if total is None else max(each.lag for each in partitions),
            "seconds": 0 if total == 0 else _waiting_s(partitions, now_ms),
            "has_lag": all(each.has_lag for each in partitions),
        }


def _lag_rows(lags: Iterable[dict[str, Any]]) -> Iterator[list[object]]:
    """Yield the rows of `group lag`."""
    for each in lags:
        lag = _lag_text(each["lag"], has_lag=each["has_lag"])
        row = [each["group"], each["topic"], lag, each["highest"], each["seconds"]]
        yield ["-" if cell is None else cell for cell in row]


def _state(group: ConsumerGroup) -> str:
    """Return "stopped", "paused", "empty", "rebalancing" or "stable"."""
    if group.queue is not None and group.queue.stop_reason:
        return "stopped"
    if group.queue is not None and group.queue.paused_for_ms != 0:
        return "paused"
    if not group.members:
        return "empty"
    if group.kind == "queue":  # its workers share all partitions
        return "stable"
    patterns = {topic for member in group.members for topic in member.topics}
    unowned = {each.topic for each in group.partitions if not each.member_id and each.stopped_at is None}
    is_assigning = any(fnmatchcase(topic, pattern) for topic in unowned for pattern in patterns)
    return (
        "rebalancing" if is_assigning or any(each.next_member_id for each in group.partitions) else "stable"
    )


def _settings(group: ConsumerGroup) -> str:
    """Return a group's settings, named like the options of `group set`. Unset limits are omitted."""
    expiry_ms = group.expires_after_ms
    settings: dict[str, object] = {
        "start": group.start,
        "assignor": group.assignor,
        "expires-after": "default"
        if expiry_ms is None
        else exact_duration(expiry_ms)
        if expiry_ms
        else "never",
        "stall": group.stall_ms and exact_duration(group.stall_ms),
    }
    if (queue := group.queue) is not None:
        settings |= {
            "max-attempts": queue.max_attempts,
            "dead-letters": queue.dead_letters or "none",
            "handler-timeout": exact_duration(queue.handler_timeout_ms),
            "max-in-flight": queue.max_in_flight,
            "max-per-second": queue.max_per_second,
            "max-age": queue.max_age_ms and exact_duration(queue.max_age_ms),
            **{f"weight {topic}": weight for topic, weight in sorted(queue.weights.items())},
        }
    return ", ".join(f"{name}={value}" for name, value in settings.items() if value)


def _print_summary(group: ConsumerGroup) -> None:
    print_info(f"kind: {group.kind}, state: {_state(group)}, members: {len(group.members)}")
    print_info(f"settings: {_settings(group)}")


def _waiting_s(partitions: Sequence[GroupPartition], now_ms: int) -> int | None:
    """Return the age in seconds of the oldest unprocessed record; None if the node does not know it."""
    since = [each.waiting_since_ms for each in partitions if each.waiting_since_ms]
    return max(0, now_ms - min(since)) // 1000 if since else None


def _waits(group: ConsumerGroup) -> list[str]:
    """Return the reasons why partitions are not being consumed."""
    names = {member.member_id: member.name for member in group.members}
    partitions = group.partitions
    lines = [why for each in partitions if (why := _why_waiting(each, names))]
    if not group.members:
        lines.append("no consumer is running")
    free = Counter(each.topic for each in partitions if not each.member_id and each.stopped_at is None)
    if group.queue is not None and group.queue.paused_for_ms != 0:
        lines.append("the queue is paused")
    if group.queue is not None and group.queue.stop_reason:
        lines.append(f"the queue has stopped: {group.queue.stop_reason}")
    if group.members and group.queue is None:
        lines += [
            f"{topic}: {pluralize(count, 'partition')} without a consumer" for topic, count in free.items()
        ]
    return lines


def _why_waiting(each: GroupPartition, names: dict[int, str]) -> str | None:
    place = f"{each.topic}/{each.partition}"
    if each.stopped_at is not None:
        return f"{place}: the record at offset {each.stopped_at} was deleted; to resume: quorumlog group seek"
    if each.next_member_id:
        return f"{place}: rebalancing from {names.get(each.member_id)} to {names.get(each.next_member_id)}"
    return None


def _places(event: GroupEvent) -> str:
    if not event.partitions or not event.topic:
        return ""
    more = f" and {event.partitions - 1} more" if event.partitions > 1 else ""
    return f"{event.topic}/{event.partition}{more}"


def _time(time_ms: int) -> str:
    import datetime as dt

    return f"{dt.datetime.fromtimestamp(time_ms / 1000):%Y-%m-%d %H:%M:%S}"


group = Group(
    "group",
    "Inspect and manage consumer groups and queues.",
    list_groups,
    describe,
    explain,
    lag,
    seek,
    export,
    configure,
    pause,
    resume,
    peek,
    cancel,
    redrive,
    delete,
)
