"""`quorumlog redact`: permanently erases a record, or all records of a key."""

from __future__ import annotations

import asyncio
import os
import sys
import time
from typing import TYPE_CHECKING, Final

import click

from quorumlog.command.shell.common_options import CONFIRMATION, CONNECTION, OUTPUT
from quorumlog.command.shell.completions import complete_topics
from quorumlog.command.shell.confirmation import declined
from quorumlog.command.shell.connection import client_of, run
from quorumlog.command.shell.numbers import whole
from quorumlog.command.shell.parser import Options, command
from quorumlog.command.terminal.output import (
    pluralize,
    print_info,
    print_result,
    print_stderr,
    print_structured,
)

if TYPE_CHECKING:
    from quorumlog.client.admin.describe import Topic
    from quorumlog.client.aio import AsyncClient

WAIT_S: Final = 10.0
_POLL_S: Final = 0.1
_MOST: Final = 2**63 - 1


@command(
    "redact",
    "",
    CONFIRMATION,
    CONNECTION,
    OUTPUT,
    example=(
        "quorumlog redact users 0 1234       the record at offset 1234 of partition 0",
        "quorumlog redact users --key ada    all records of a key",
    ),
)
@click.argument("topic", metavar="TOPIC", shell_complete=complete_topics)
@click.argument("partition", type=whole(0, 2**31 - 1), required=False, metavar="[PARTITION")
@click.argument("offset", type=whole(0, _MOST), required=False, metavar="OFFSET]")
@click.option("--key", metavar="KEY", help="erase all records with exactly this key, in all partitions")
@click.option(
    "--tombstone/--no-tombstone",
    default=None,
    help="with --key: leave a tombstone, so that consumers delete their copies; "
    "you must choose if the key's newest record is one",
)
def redact(options: Options) -> int:
    """Permanently erase a record, or a key. It is unreadable at once, and removed from the disks soon after.

    In a compacted topic, older records with the same key are erased too, and earlier compactions can no
    longer be undone. Exit code 1: a node has not applied the redaction yet, and may still serve the record.
    """
    if options.key is None:
        if options.offset is None:
            raise click.UsageError("specify PARTITION and OFFSET, or --key")
        if options.tombstone is not None:
            raise click.UsageError("--tombstone and --no-tombstone require --key")
        what = f"the record {options.topic}/{options.partition} at {options.offset}"
    else:
        if options.partition is not None:
            raise click.UsageError("--key cannot be combined with PARTITION and OFFSET")
        what = f"all records of the key {options.key!r} in {options.topic}"
    asked_about = run(_describe, options) if not options.yes and sys.stdin.isatty() else None
    code = declined(options, f"redacting {what.removeprefix('the record ')}", f"permanently erase {what}")
    return run(_redact, asked_about, options) if code is None else code


async def _describe(options: Options) -> Topic:
    async with client_of(options) as client:
        return await client.describe_topic(options.topic, consistency="linearizable")


async def _redact(asked_about: Topic | None, options: Options) -> int:
    async with client_of(options) as client:
        topic = asked_about or await client.describe_topic(options.topic, consistency="linearizable")
        could_undo = _can_undo(topic)
        details, summary = await (_redact_record if options.key is None else _redact_key)(
            client, topic, options
        )
        late = await _lagging_nodes(client)
        # Even a key without records can have some in the undo files.
        is_final = could_undo and (
            details.get("redacted") != 0 or not _can_undo(await client.describe_topic(topic.name))
        )
    if not print_structured({"topic": options.topic, **details, "not_heard": late}, options.output):
        if not late:
            print_result(f"{summary} on all nodes")
        elif options.key is not None:
            print_result(summary)
        print_info("copies may remain in backups, former buckets and downstream systems")
    if is_final:
        print_info(f"{options.topic}: its recent compactions can no longer be undone")
    if late:
        records = "record" if options.key is None else "records"
        print_stderr(f"not yet applied on {', '.join(late)}, which may still serve the {records}")
    return 1 if late else 0


def _can_undo(topic: Topic) -> bool:
    return topic.archived is not None and topic.archived.may_be_undone


async def _redact_record(client: AsyncClient, topic: Topic, options: Options) -> tuple[dict[str, int], str]:
    """Return the result for structured output, and as text."""
    await client.redact(topic.name, options.partition, options.offset, topic_id=topic.topic_id)
    summary = f"{topic.name}/{options.partition}: redacted the record at offset {options.offset}"
    return {"partition": options.partition, "offset": options.offset}, summary


async def _redact_key(client: AsyncClient, topic: Topic, options: Options) -> tuple[dict[str, int], str]:
    """Like `_redact_record`. The result omits the key, because it often ends up in a log."""
    count = await client.redact_key(
        topic.name, os.fsencode(options.key), tombstone=options.tombstone, topic_id=topic.topic_id
    )
    summary = f"{topic.name}: redacted {pluralize(count, 'record')} of the key"
    return {"redacted": count}, summary + (" and left a tombstone" if options.tombstone else "")


async def _lagging_nodes(client: AsyncClient) -> list[str]:
    """Wait until all nodes have applied what is committed now; return those that have not."""
    ends_s = time.monotonic() + WAIT_S
    wanted = 0
    while True:
        nodes = (await client.status()).nodes
        wanted = wanted or max(node.commit_index for node in nodes)
        late = [node.node_id for node in nodes if not node.reachable or node.applied_index < wanted]
        if not late or time.monotonic() > ends_s:
            return late
        await asyncio.sleep(_POLL_S)
