"""The progress of long commands."""

from __future__ import annotations

import asyncio
import json
import os
import pty

import pytest

from quorumlog.command.terminal.progress import LINE_EVERY_S, Progress, progress_line
from tests.support.command.running import COMMAND, read_terminal
from tests.support.node.fixtures import node, start_node

__all__ = ["node", "start_node"]


def test_a_line_has_amount_rate_and_remaining_time() -> None:
    line = progress_line(records=1000, position=1 << 20, total=4 << 20, seconds=10.0)
    assert line == "1,000 records acknowledged, 1.0 MiB of 4.0 MiB (25 %), 100 records/s, 30 s left"


def test_there_is_a_line_every_few_seconds(capsys: pytest.CaptureFixture[str]) -> None:
    with Progress(total=100, start_s=0.0) as progress:
        for second in range(1, 21):
            progress.update(second, 5 * second, float(second))
    lines = capsys.readouterr().err.splitlines()
    assert [line.partition(" ")[0] for line in lines] == [f"{n * int(LINE_EVERY_S)}" for n in range(1, 5)]


@pytest.mark.sample(3)
@pytest.mark.parametrize(
    ("words", "is_shown"), [("verify", True), ("verify --no-progress", False), ("-q verify", False)]
)
async def test_verify_shows_on_a_terminal_which_node_it_checks(node, words: str, is_shown: bool) -> None:
    await node.create("orders")
    ours, theirs = pty.openpty()
    process = await asyncio.create_subprocess_exec(
        *COMMAND,
        *words.split(),
        *("-o", "json", "-s", node.address, "--profile", ""),
        stdout=asyncio.subprocess.PIPE,
        stderr=theirs,
        env=os.environ | {"TERM": "xterm"},
    )
    os.close(theirs)
    shown = await asyncio.to_thread(read_terminal, ours)
    out, _ = await process.communicate()
    assert json.loads(out)["equal"]
    assert b"n1" in shown if is_shown else not shown
