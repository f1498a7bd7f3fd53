"""Notices when the reader of a pipe ends: `quorumlog consume t | head -1` ends with head.

A write to the pipe would fail then, but a consumer that waits for records may not write for days.
"""

from __future__ import annotations

import asyncio
import sys
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager

from quorumlog.command.terminal.whole_output import has_hung_up

_LOOK_S = 0.5


@asynccontextmanager
async def reader_watched() -> AsyncIterator[None]:
    """Run the block, and raise BrokenPipeError in it when the reader of stdout is gone."""
    task = asyncio.current_task()
    assert task is not None
    has_left = False

    async def watch() -> None:
        nonlocal has_left
        descriptor = sys.stdout.fileno()
        while not has_left:
            await asyncio.sleep(_LOOK_S)
            has_left = has_hung_up(descriptor)
        task.cancel()

    watching = asyncio.ensure_future(watch())
    try:
        yield
    except asyncio.CancelledError:
        if has_left and task.uncancel() == 0:
            raise BrokenPipeError from None
        raise
    finally:
        watching.cancel()
        await asyncio.gather(watching, return_exceptions=True)
