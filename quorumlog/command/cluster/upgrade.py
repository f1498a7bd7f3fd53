"""`quorumlog cluster upgrade`: lets the log have what a newer version brings."""

from __future__ import annotations

from quorumlog.command.shell.common_options import CONNECTION, OUTPUT
from quorumlog.command.shell.connection import client_of
from quorumlog.command.shell.options import Options
from quorumlog.command.shell.parser import command
from quorumlog.command.terminal.output import print_structured, say


@command(
    "upgrade",
    "let the cluster use the features of a new version",
    CONNECTION,
    OUTPUT,
    example="quorumlog cluster upgrade",
)
async def upgrade(options: Options) -> int:
    """Let the cluster use the features of a new version, once every node runs it.

    The log keeps its feature level while nodes are updated one by one, so an older version can still read it.
    This raises the level as far as all nodes know it. Afterwards older versions refuse the log: there is no
    way back.
    """
    async with client_of(options) as client:
        before = (await client.status(local=True)).feature_level
        level = await client.upgrade()
    if not print_structured({"feature_level": level, "before": before}, options.output):
        change = "as before: there is nothing to do" if level == before else f"it was {before}"
        say(f"feature level {level} ({change})")
    return 0
