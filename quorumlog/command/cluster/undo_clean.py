"""`quorumlog cluster undo-clean`: takes the compactions of the last hour back."""

from __future__ import annotations

import click

from quorumlog.command.shell.common_options import CONNECTION, OUTPUT
from quorumlog.command.shell.completions import complete_topics
from quorumlog.command.shell.connection import client_of
from quorumlog.command.shell.options import Options
from quorumlog.command.shell.parser import command
from quorumlog.command.terminal.output import counted, note, print_structured, say


@command(
    "undo-clean",
    "take the compactions of the last hour back",
    CONNECTION,
    OUTPUT,
    example=("quorumlog cluster undo-clean", "quorumlog cluster undo-clean orders"),
)
@click.argument("topics", nargs=-1, metavar="[NAME]...", shell_complete=complete_topics)
async def undo_clean(options: Options) -> int:
    """Have all records back that the compactions of the last hour have taken out.

    For a topic that was compacted by mistake. It is not compacted any more then; without names, none is.
    """
    async with client_of(options) as client:
        names = options.topics or [
            topic.name
            for topic in await client.list_topics()
            if topic.archived is not None and topic.archived.may_be_undone
        ]
        undone = [await client.undo_compaction(name) for name in names]
    if not print_structured(undone, options.output):
        if not undone:
            note("no topic was compacted in the last hour")
        for topic in undone:
            say(f"{topic.name}: {counted(topic.records, 'record')} again; compaction is off")
    return 0
