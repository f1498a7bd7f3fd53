"""`quorumlog redact`: permanently erases a record."""

from __future__ import annotations

import asyncio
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
from quorumlog.command.terminal.output import print_info, print_result, print_stderr, print_structured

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
    example="quorumlog redact users 0 1234      the record at offset 1234 of partition 0",
)
@click.argument("topic", metavar="TOPIC", shell_complete=complete_topics)
@click.argument("partition", type=whole(0, 2**31 - 1), metavar="PARTITION")
@click.argument("offset", type=whole(0, _MOST), metavar="OFFSET")
def redact(options: Options) -> int:
    """Permanently erase a record. It becomes unreadable at once, and is removed from the disks soon after.

    In a compacted topic, older records with the same key are erased too, and earlier compactions can no
    longer be undone. Exit code 1: a node has not applied the redaction yet, and may still serve the record.
    """
    place = f"{options.topic}/{options.partition} at {options.offset}"
    asked_about = run(_describe, options) if not options.yes and sys.stdin.isatty() else None
    code = declined(options, f"redacting {place}", f"permanently erase the record {place}")
    return run(_redact, asked_about, options) if code is None else code


async def _describe(options: Options) -> Topic:
    async with client_of(options) as client:
        return await client.describe_topic(options.topic, consistency="linearizable")


async def _redact(asked_about: Topic | None, options: Options) -> int:
    async with client_of(options) as client:
        topic = asked_about or await client.describe_topic(options.topic, consistency="linearizable")
        archived = topic.archived
        await client.redact(options.topic, options.partition, options.offset, topic_id=topic.topic_id)
        late = await _lagging_nodes(client)
    where = {"topic": options.topic, "partition": options.partition, "offset": options.offset}
    if not print_structured({**where, "not_heard": late}, options.output):
        if not late:
            place = f"{options.topic}/{options.partition}"
            print_result(f"{place}: redacted the record at offset {options.offset} on all nodes")
        print_info("copies may remain in backups, former buckets and downstream systems")
    if archived is not None and archived.may_be_undone:
        print_info(f"{options.topic}: its recent compactions can no longer be undone")
    if late:
        print_stderr(f"not yet applied on {', '.join(late)}, which may still serve the record")
    return 1 if late else 0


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
