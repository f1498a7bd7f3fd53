"""`quorumlog cluster rewind-time`: sets the log's time back after the clocks were ahead."""

from __future__ import annotations

import time
from typing import Final

from quorumlog.command.shell.common_options import CONNECTION, OUTPUT
from quorumlog.command.shell.connection import client_of
from quorumlog.command.shell.options import Options
from quorumlog.command.shell.parser import command
from quorumlog.command.terminal.output import lasting, print_structured, say

_DIFFERENCE_MS_MAX: Final = 60_000  # as much as `quorumlog doctor` accepts


@command(
    "rewind-time",
    "set the log's time back after the clocks were ahead",
    CONNECTION,
    OUTPUT,
    example="quorumlog cluster rewind-time",
)
async def rewind_time(options: Options) -> int:
    """Set the log's time back to the clocks of the nodes, which ends the alarm LOG_TIME_AHEAD.

    Records with an append time in the future count as appended now. This cannot be undone, so correct the
    clocks first: the command refuses if a node's clock is more than a minute behind that of this machine.
    If the log's time is not ahead, it changes nothing.
    """
    from quorumlog.client.base.errors import InvalidRequest

    async with client_of(options) as client:
        now_ms = time.time_ns() // 1_000_000
        for node in (await client.status()).nodes:
            if node.clock_ms and (behind_ms := now_ms - node.clock_ms) > _DIFFERENCE_MS_MAX:
                problem = f"the clock of {node.node_id} is {lasting(behind_ms)} behind that of this machine"
                raise InvalidRequest(problem, hint="correct the clocks first: quorumlog doctor shows them")
        await client.set_setting("log.time", "now")
    if not print_structured({"log.time": "now"}, options.output):
        say("the log's time follows the clocks of the nodes")
    return 0
