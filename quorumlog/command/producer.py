"""`quorumlog producer ls | forget`: manage named producers."""

from __future__ import annotations

import click

from quorumlog.command.shell.common_options import CONFIRMATION, CONNECTION, CONSISTENCY, OUTPUT
from quorumlog.command.shell.confirmation import declined
from quorumlog.command.shell.connection import client_of, run
from quorumlog.command.shell.parser import Group, Options, command
from quorumlog.command.terminal.output import print_info, print_result, print_structured, print_table


@command(
    "ls",
    "list named producers and Kafka's transactional ids",
    OUTPUT,
    CONSISTENCY,
    CONNECTION,
    aliases=("list",),
    example="quorumlog producer ls",
)
async def list_producers(options: Options) -> int:
    """List named producers and Kafka's transactional ids.

    MARK is the last database row that an outbox has relayed. OPEN SINCE is the start of a Kafka transaction
    that consumers are waiting for.
    """
    async with client_of(options) as client:
        producers = await client.list_producers(consistency=options.consistency)
    if print_structured(producers, options.output):
        return 0
    if not producers:
        print_info("no named producers; an application creates one, for example with Client.outbox(NAME)")
        return 0
    titles = ["NAME", "MARK", "LAST TRANSACTION", "CLIENT", "OPEN SINCE", "KIND", "ID", "EPOCH"]
    rows = [
        [
            each.name,
            each.mark or None,
            _time(each.last_ms),
            each.identity or None,
            _time(each.open_since_ms),
            "kafka" if each.is_kafka else "native",
            each.producer_id,
            each.epoch,
        ]
        for each in producers
    ]
    count = len(titles) if options.output == "wide" else 4 + any(each.is_kafka for each in producers)
    print_table(titles[:count], [row[:count] for row in rows])
    return 0


@command(
    "forget",
    "delete named producers",
    OUTPUT,
    CONFIRMATION,
    CONNECTION,
    example="quorumlog producer forget orders-relay",
)
@click.argument("names", nargs=-1, required=True, metavar="NAME")
def forget(options: Options) -> int:
    """Delete named producers and their saved progress.

    An outbox (a relay of database rows) that uses the name again starts over, and resends every row.
    The open transaction of a Kafka producer is aborted.
    """
    names = ", ".join(options.names)
    code = declined(
        options, f"forgetting {names}", f"delete {names}, and the saved progress that prevents duplicates"
    )
    return run(_forget, options) if code is None else code


async def _forget(options: Options) -> int:
    async with client_of(options) as client:
        for name in options.names:
            await client.forget_producer(name)
            if not print_structured({"forgotten": name}, options.output):
                print_result(f"{name}: deleted")
    return 0


def _time(time_ms: int) -> str | None:
    import datetime as dt

    return f"{dt.datetime.fromtimestamp(time_ms / 1000):%Y-%m-%d %H:%M:%S}" if time_ms else None


producer = Group("producer", "List and delete producers with a persistent name.", list_producers, forget)
