"""`quorumlog group pause | resume | peek | redrive`: the commands that apply only to queues."""

from __future__ import annotations

import shlex
from contextlib import suppress
from dataclasses import asdict
from typing import TYPE_CHECKING, Any

import click

from quorumlog.command.shell.common_options import CONFIRMATION, CONNECTION, OUTPUT
from quorumlog.command.shell.completions import complete_groups
from quorumlog.command.shell.confirmation import declined
from quorumlog.command.shell.connection import client_of, run
from quorumlog.command.shell.exact_json import dumps, loads
from quorumlog.command.shell.numbers import seconds
from quorumlog.command.shell.parser import OneOf, Options, command
from quorumlog.command.terminal.output import (
    format_duration,
    pluralize,
    print_info,
    print_result,
    print_structured,
    print_table,
)
from quorumlog.command.terminal.progress import activity
from quorumlog.command.terminal.record_json import record_json
from quorumlog.proto.delays import PREFIX
from quorumlog.proto.units import exact_duration

if TYPE_CHECKING:
    from quorumlog.client.admin.describe_groups import Group
    from quorumlog.client.queue.view import QueuedRecord

_SHOWN = 60  # characters of a key or value
_one = click.argument("group", metavar="GROUP", shell_complete=complete_groups)


@command(
    "pause", "", CONNECTION, example=("quorumlog group pause mail", "quorumlog group pause mail --for 2h")
)
@_one
@click.option(
    "--for",
    "for_s",
    metavar="DURATION",
    type=seconds,
    help="how long to pause, such as 2h (default: until it is resumed)",
)
@click.option("--reason", default="", metavar="TEXT", help="reason for the pause, shown by `group describe`")
async def pause(options: Options) -> int:
    """Stop delivering a queue's jobs, but let those in flight finish."""
    async with client_of(options) as client:
        for_ms = None if options.for_s is None else int(options.for_s * 1000)
        await client.pause_group(options.group, for_ms, options.reason)
    until = "" if for_ms is None else f" for {exact_duration(for_ms)}"
    print_result(
        f"paused {options.group}{until}; to resume, run quorumlog group resume {shlex.quote(options.group)}"
    )
    return 0


@command("resume", "", CONNECTION, example="quorumlog group resume mail")
@_one
async def resume(options: Options) -> int:
    """Resume a paused queue."""
    async with client_of(options) as client:
        await client.resume_group(options.group)
    print_result(f"resumed {options.group}")
    return 0


@command(
    "peek",
    "",
    OUTPUT,
    CONNECTION,
    example=("quorumlog group peek mail", "quorumlog group peek mail --which dead -n 3"),
)
@_one
@click.option(
    "--which",
    type=OneOf(("ready", "delayed", "in-flight", "dead")),
    default="ready",
    help="jobs to show (default: ready); delayed jobs are not due yet, and workers hold in-flight jobs",
)
@click.option("-n", "--count", type=int, default=10, metavar="N", help="maximum number of jobs (default: 10)")
async def peek(options: Options) -> int:
    """Show a queue's jobs without consuming them."""
    async with client_of(options) as client:
        which = options.which.replace("-", "_")
        found = await client.peek_group(options.group, which, max_records=options.count)
        if print_structured([asdict(x) | {"record": record_json(x.record)} for x in found], options.output):
            return 0
        is_unknown = not found and not (await client.describe_group(options.group)).has_lag
    titles = ["TOPIC", "PARTITION", "OFFSET", "FAILED", "CONSUMER", "SECONDS", "KEY", "VALUE"]
    print_table(titles, [_row(each, which) for each in found])
    if is_unknown:
        print_info("the jobs cannot be listed: no worker has joined this queue yet")
    elif not found:
        print_info(f"no jobs are {options.which}")
    return 0


def _row(each: QueuedRecord, which: str) -> list[Any]:
    record = each.record
    is_internal = which == "delayed" and not each.wait_ms  # sent with a delay, so it is in the delay topic
    return [
        record.topic,
        "-" if is_internal else record.partition,
        "-" if is_internal else record.offset,
        each.attempts,
        each.consumer or None,
        each.wait_ms // 1000 if each.wait_ms else None,
        _text(record.key),
        _text(record.value),
    ]


def _text(content: bytes | None) -> str | None:
    """Return the start of a key or value, with the Unicode escapes of JSON decoded."""
    if content is None:
        return None
    if b"\\u" in content:
        with suppress(ValueError):  # not JSON
            return dumps(loads(content))[:_SHOWN]
    return content[: 4 * _SHOWN].decode(errors="replace")[:_SHOWN]


@command("redrive", "", CONFIRMATION, CONNECTION, example="quorumlog group redrive mail")
@_one
def redrive(options: Options) -> int:
    """Requeue a queue's new dead letters, without affecting other groups."""
    name = options.group
    code = declined(options, f"requeuing the dead letters of {name}", f"requeue the dead letters of {name}")
    return run(_redrive, options) if code is None else code


async def _redrive(options: Options) -> int:
    async with client_of(options) as client:
        with activity("requeuing dead letters"):
            moved = await client.redrive_group(options.group)
    print_result(f"{options.group}: {pluralize(moved, 'dead letter')} requeued")
    return 0


def describe_queue(group: Group) -> None:
    """Print a queue's partitions, its job counts and whether it is paused, for `group describe`."""
    queue = group.queue
    assert queue is not None, "describe_queue() needs a group that is a queue"
    rows = [
        [each.topic, each.partition, each.offset, each.end, each.lag, each.failed or None, each.stuck or None]
        for each in group.partitions
        if not each.topic.startswith(PREFIX)
    ]
    print_table(["TOPIC", "PARTITION", "OFFSET", "END", "OPEN", "FAILED", "STUCK"], rows)
    totals = f"delayed: {queue.delayed}, dead letters: {queue.dead}, expired: {queue.expired}"
    print_info(f"open: {group.lag if rows else 'unknown'}, {totals}")
    if not rows:
        print_info("no worker has joined yet: the first worker sets the queue's topics and starting offsets")
    if not queue.dead_letters:
        print_info("no dead-letter topic: failed jobs are retried indefinitely")
    if queue.paused_for_ms != 0:
        until = "" if queue.paused_for_ms is None else f" for {format_duration(queue.paused_for_ms)}"
        why = f" ({queue.pause_reason})" if queue.pause_reason else ""
        print_info(f"paused{until}{why}; to resume, run quorumlog group resume {shlex.quote(group.name)}")
