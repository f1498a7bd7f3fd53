"""Condensing in a process of its own: it shares no interpreter with the node, and leaves no memory behind."""

from __future__ import annotations

import asyncio
import json
import subprocess
from contextlib import suppress
from typing import Final

from quorumlog.proto.child import python_child
from quorumlog.storage.archive.order import EXIT_DAMAGED, Condensed, CondenseOrder
from quorumlog.storage.archive.writer import mark_of
from quorumlog.storage.errors import Damaged, StorageError
from quorumlog.storage.log import Log

MODULE: Final = "quorumlog.storage.archive"


class CondensingFailed(StorageError):
    """The process has ended without a result; it said why."""


async def condense(log: Log, order: CondenseOrder, bytes_per_s: int) -> Condensed:
    """Carry out an order at this node; cancelling it ends the process.

    Afterwards the archive has the files, or nothing is left of them. Raises StorageError, OSError.
    """
    archive = log.archive
    archive.prepare()
    child = python_child(MODULE, str(archive.directory.path.parent), str(bytes_per_s))
    process = subprocess.Popen(  # noqa: ASYNC220 - within a millisecond or two
        child.command,
        stdin=subprocess.PIPE,
        stdout=subprocess.PIPE,
        stderr=subprocess.PIPE,
        text=True,
        env=child.environment,
    )
    conversing = asyncio.create_task(asyncio.to_thread(_converse, process, order))
    try:
        answer, problem = await asyncio.shield(conversing)
        if process.returncode == EXIT_DAMAGED:
            file, position, entry, reason = json.loads(answer)
            raise Damaged(file, position, entry, reason)
        if process.returncode:
            raise CondensingFailed(problem.strip()[-500:])
        condensed = Condensed.from_json(answer)
    except BaseException:
        process.kill()
        await asyncio.wait([conversing])
        with suppress(OSError):  # else the next start removes them; another error would hide a cancellation
            await asyncio.to_thread(archive.remove_unfinished, mark_of(process.pid))
        raise
    archive.take_in(condensed)
    await asyncio.to_thread(archive.directory.sync)
    return condensed


def _converse(process: subprocess.Popen[str], order: CondenseOrder) -> tuple[str, str]:
    """Give the process its order; return what it prints, when it has ended."""
    assert process.stdin is not None
    assert process.stdout is not None
    assert process.stderr is not None
    with process, suppress(BrokenPipeError):  # it has ended before its time
        process.stdin.write(order.to_json() + "\n")
        process.stdin.flush()  # and stays open: the process ends with this one
        return process.stdout.read(), process.stderr.read()
    return "", "it has read no order"
