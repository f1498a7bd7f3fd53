"""`quorumlog group pause | resume | peek | redrive`: what queues have beside other groups."""

from __future__ import annotations

from typing import TYPE_CHECKING, Any

import click

from quorumlog.command.shell.common_options import CONFIRMATION, CONNECTION, OUTPUT
from quorumlog.command.shell.completions import complete_groups
from quorumlog.command.shell.confirmation import declined
from quorumlog.command.shell.connection import client_of, run
from quorumlog.command.shell.numbers import seconds
from quorumlog.command.shell.options import Options
from quorumlog.command.shell.parser import OneOf, command
from quorumlog.command.terminal.output import counted, note, print_structured, print_table, say

if TYPE_CHECKING:
    from quorumlog.client.admin.describe_groups import Group
    from quorumlog.client.queue.view import QueuedRecord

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
@click.option("--reason", default="", metavar="TEXT", help="shown by `quorumlog group describe`")
async def pause(options: Options) -> int:
    """Stop delivering a queue's jobs, but let those in flight finish."""
    async with client_of(options) as client:
        for_ms = None if options.for_s is None else int(options.for_s * 1000)
        await client.pause_group(options.group, for_ms, options.reason)
    say(f"{options.group}: paused; go on: quorumlog group resume {options.group}")
    return 0


@command("resume", "", CONNECTION, example="quorumlog group resume mail")
@_one
async def resume(options: Options) -> int:
    """Resume a paused queue."""
    async with client_of(options) as client:
        await client.resume_group(options.group)
    say(f"{options.group}: resumed")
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
    help="delayed: waiting for a retry or their due time; in-flight: held by workers (default: ready)",
)
@click.option("-n", "--count", type=int, default=10, metavar="N", help="maximum number of jobs (default: 10)")
async def peek(options: Options) -> int:
    """Show a queue's jobs without consuming them."""
    async with client_of(options) as client:
        which = options.which.replace("-", "_")
        found = await client.peek_group(options.group, which, max_records=options.count)
    if print_structured(found, options.output):
        return 0
    titles = ["TOPIC", "PARTITION", "OFFSET", "FAILED", "CONSUMER", "SECONDS", "KEY", "VALUE"]
    print_table(titles, [_row(each) for each in found])
    if not found:
        note(f"no jobs are {options.which}")
    return 0


def _row(each: QueuedRecord) -> list[Any]:
    record = each.record
    return [
        record.topic,
        record.partition,
        record.offset,
        each.attempts,
        each.consumer or None,
        each.wait_ms // 1000 if each.wait_ms else None,
        _text(record.key),
        _text(record.value),
    ]


def _text(content: bytes | None) -> str | None:
    return None if content is None else content[:60].decode(errors="replace")


@command("redrive", "", CONFIRMATION, CONNECTION, example="quorumlog group redrive mail")
@_one
def redrive(options: Options) -> int:
    """Requeue each dead letter once, for this queue only."""
    name = options.group
    code = declined(options, f"giving {name} its dead letters again", f"give {name} its dead letters again")
    return run(_redrive, options) if code is None else code


async def _redrive(options: Options) -> int:
    async with client_of(options) as client:
        moved = await client.redrive_group(options.group)
    say(f"{options.group}: {counted(moved, 'dead letter')} moved back")
    return 0


def describe_queue(group: Group) -> None:
    """Print what `group describe` shows of a queue."""
    queue = group.queue
    assert queue is not None, "the caller has looked"
    rows = [
        [each.topic, each.partition, each.offset, each.end, each.lag, each.failed or None, each.stuck or None]
        for each in group.partitions
    ]
    print_table(["TOPIC", "PARTITION", "OFFSET", "END", "OPEN", "FAILED", "STUCK"], rows)
    totals = f"delayed: {queue.delayed}, given up: {queue.dead}, expired: {queue.expired}"
    note(f"a queue with {counted(len(group.members), 'consumer')}; {totals}")
    then = f"then to {queue.dead_letters}" if queue.dead_letters else "then again and again"
    note(f"attempts: {queue.max_attempts}, {then}")
    if queue.paused_for_ms != 0:
        why = f": {queue.pause_reason}" if queue.pause_reason else ""
        note(f"paused{why}; go on: quorumlog group resume {group.name}")
