"""`quorumlog group pause | resume | peek | cancel | redrive`: the commands that apply only to queues."""

from __future__ import annotations

import os
import shlex
from contextlib import suppress
from dataclasses import asdict
from typing import TYPE_CHECKING

import click

from quorumlog.command.shell.common_options import CONFIRMATION, CONNECTION, OUTPUT
from quorumlog.command.shell.completions import complete_groups, complete_topics
from quorumlog.command.shell.confirmation import declined
from quorumlog.command.shell.connection import client_of, run
from quorumlog.command.shell.exact_json import dumps, loads
from quorumlog.command.shell.numbers import seconds, whole
from quorumlog.command.shell.parser import OneOf, Options, command
from quorumlog.command.terminal.output import (
    format_duration,
    pluralize,
    print_info,
    print_result,
    print_stderr,
    print_structured,
    print_table,
)
from quorumlog.command.terminal.progress import activity
from quorumlog.command.terminal.record_json import record_json
from quorumlog.proto.units import exact_duration

if TYPE_CHECKING:
    from quorumlog.client.admin.describe_groups import Group
    from quorumlog.client.queue.view import QueuedRecord

_SHOWN = 60  # characters of a key or value
_PARTITION, _OFFSET = whole(0, 2**31 - 1), whole(0, 2**63 - 1)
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
    """Show a queue's jobs without consuming them.

    SECONDS is how long the worker in CONSUMER has had a job, or else how long until a delayed job is due.
    REASON is why a job is dead; `-o wide` shows all of it.
    """
    async with client_of(options) as client:
        which = options.which.replace("-", "_")
        found = await client.peek_group(options.group, which, max_records=options.count)
        if print_structured([asdict(x) | {"record": record_json(x.record)} for x in found], options.output):
            return 0
    titles = ["TOPIC", "PARTITION", "OFFSET", "FAILED", "CONSUMER", "SECONDS", "KEY", "VALUE"]
    rows = list(map(_row, found))
    if which == "dead":
        titles.append("REASON")
        most = None if options.output == "wide" else 2 * _SHOWN
        rows = [[*row, each.reason[:most]] for row, each in zip(rows, found, strict=True)]
    print_table(titles, rows)
    if not found:
        print_info(f"no jobs are {options.which}")
    return 0


def _row(each: QueuedRecord) -> list[object]:
    record = each.record
    place = ("-", "-") if record.offset < 0 else (record.partition, record.offset)
    time_s = each.held_ms // 1000 if each.consumer else each.wait_ms // 1000 if each.wait_ms else None
    content = _text(record.key), _text(record.value)
    return [record.topic, *place, each.attempts, each.consumer or None, time_s, *content]


def _text(content: bytes | None) -> str | None:
    """Return the start of a key or value, with the Unicode escapes of JSON decoded."""
    if content is None:
        return None
    if b"\\u" in content:
        with suppress(ValueError):  # not JSON
            return dumps(loads(content))[:_SHOWN]
    return content[: 4 * _SHOWN].decode(errors="replace")[:_SHOWN]


@command("cancel", "", OUTPUT, CONNECTION, example="quorumlog group cancel mail mails 0 1234")
@_one
@click.argument("topic", metavar="TOPIC", shell_complete=complete_topics)
@click.argument("partition", type=_PARTITION, metavar="PARTITION")
@click.argument("offset", type=_OFFSET, metavar="OFFSET")
async def cancel(options: Options) -> int:
    """Cancel one job of a queue, whether it is ready, delayed or running.

    Its position is the one that send() returned, and that `group peek` shows. The record stays in its topic.
    Exit code 1: the job was already completed or cancelled.
    """
    where = {"topic": options.topic, "partition": options.partition, "offset": options.offset}
    async with client_of(options) as client:
        is_cancelled = await client.cancel_job(options.group, **where)
    if not print_structured({"group": options.group, **where, "cancelled": is_cancelled}, options.output):
        job = f"the job {options.topic}/{options.partition} at {options.offset}"
        outcome = f"cancelled {job}" if is_cancelled else f"{job} was already completed or cancelled"
        print_result(f"{options.group}: {outcome}")
    return 0 if is_cancelled else 1


@command(
    "redrive",
    "",
    CONFIRMATION,
    CONNECTION,
    example=(
        "quorumlog group redrive mail",
        "quorumlog group redrive mail --key ada",
        "quorumlog group redrive mail --position mails 0 1234",
    ),
)
@_one
@click.option("--key", metavar="KEY", help="only the dead letters with this key")
@click.option(
    "--position",
    type=(str, _PARTITION, _OFFSET),
    metavar="TOPIC PARTITION OFFSET",
    help="only the dead letter at this position, or that of the job there",
)
def redrive(options: Options) -> int:
    """Requeue a queue's new dead letters, without affecting other groups."""
    letters = f"the dead letters of {options.group}"
    if options.key is not None:
        letters += f" with the key {options.key!r}"
    if options.position is not None:
        letters += " for {}/{} at {}".format(*options.position)
    code = declined(options, f"requeuing {letters}", f"requeue {letters}")
    return run(_redrive, options) if code is None else code


async def _redrive(options: Options) -> int:
    key = None if options.key is None else os.fsencode(options.key)
    async with client_of(options) as client:
        with activity("requeuing dead letters"):
            moved = await client.redrive_group(options.group, key=key, position=options.position)
    print_result(f"{options.group}: {pluralize(moved, 'dead letter')} requeued")
    return 0


def describe_queue(group: Group) -> None:
    """Print a queue's partitions, its job counts and whether it is paused, for `group describe`."""
    queue = group.queue
    assert queue is not None, "describe_queue() needs a group that is a queue"
    rows = [
        [each.topic, each.partition, each.offset, each.end, each.lag, each.failed or None, each.stuck or None]
        for each in group.partitions
    ]
    print_table(["TOPIC", "PARTITION", "OFFSET", "END", "OPEN", "FAILED", "STUCK"], rows)
    delayed = "unknown" if queue.delayed is None else queue.delayed
    totals = f"delayed: {delayed}, dead letters: {queue.dead}, expired: {queue.expired}"
    print_info(f"open: {group.lag if rows else 'unknown'}, {totals}")
    if not rows:
        print_info("no worker has joined yet: the first worker sets the queue's topics and starting offsets")
    if not queue.dead_letters:
        print_info("no dead-letter topic: failed jobs are retried indefinitely")
    if queue.stop_reason:
        print_stderr(f"warning: the queue has stopped: {queue.stop_reason}")
    if queue.paused_for_ms != 0:
        until = "" if queue.paused_for_ms is None else f" for {format_duration(queue.paused_for_ms)}"
        why = f" ({queue.pause_reason})" if queue.pause_reason else ""
        print_info(f"paused{until}{why}; to resume, run quorumlog group resume {shlex.quote(group.name)}")
