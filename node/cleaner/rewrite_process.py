"""Writes archive files in a child process, which has its own GIL and frees its memory on exit."""

from __future__ import annotations

import asyncio
import subprocess
from collections.abc import Sequence
from contextlib import suppress
from typing import Final

from quorumlog.proto.child import python_child
from quorumlog.proto.tasks import spawn
from quorumlog.storage.archive.request import Outcome, RewriteFailed, RewriteRequest, outcome_from_json
from quorumlog.storage.archive.writer import mark_of
from quorumlog.storage.log import Log

MODULE: Final = "quorumlog.storage.archive"


async def run_rewrites(log: Log, orders: Sequence[RewriteRequest], bytes_per_s: int) -> list[Outcome]:
    """Write the archive files that `orders` describe, in a child process. Cancellation kills the child.

    A topic's files are added to the archive only if all of its orders succeed. Raises OSError.
    """
    archive = log.archive
    await asyncio.to_thread(archive.prepare)
    child = python_child(MODULE, str(archive.directory.path.parent), str(bytes_per_s))
    process = subprocess.Popen(  # noqa: ASYNC220 - within a millisecond or two
        child.command,
        stdin=subprocess.PIPE,
        stdout=subprocess.PIPE,
        stderr=subprocess.PIPE,
        text=True,
        env=child.environment,
    )
    communicating = spawn(asyncio.to_thread(_communicate, process, orders))
    try:
        outcomes = await asyncio.shield(communicating)
        archive.adopt_all(orders, outcomes)
    except BaseException:
        process.kill()
        await asyncio.wait([communicating])
        raise
    finally:
        with suppress(OSError):  # else the next start removes them; another error would hide a cancellation
            await asyncio.to_thread(archive.remove_unfinished, mark_of(process.pid))
    await asyncio.to_thread(archive.directory.sync)
    return outcomes


def _communicate(process: subprocess.Popen[str], orders: Sequence[RewriteRequest]) -> list[Outcome]:
    """Send the rewrite requests to the child process, and return their outcomes once it has exited."""
    assert process.stdin is not None
    assert process.stdout is not None
    assert process.stderr is not None
    printed, problem = "", "the archive rewrite process exited before reading its input"
    with suppress(BrokenPipeError), process:  # it exited early
        process.stdin.write("".join(order.to_json() + "\n" for order in orders) + "\n")
        process.stdin.flush()  # stdin stays open, so that the child exits if this process dies
        printed, problem = process.stdout.read(), process.stderr.read().strip()[-500:]
    outcomes = [outcome_from_json(line) for line in printed.split("\n")[:-1]]
    failure = RewriteFailed(problem or f"the archive rewrite process exited with code {process.returncode}")
    return outcomes + [failure] * (len(orders) - len(outcomes))
