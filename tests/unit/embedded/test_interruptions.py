"""Opening takes the directory's lock: whatever interrupts it leaves the directory free."""

from __future__ import annotations

import asyncio
import itertools
from pathlib import Path

import pytest

import quorumlog
from tests.support.interruptions import Interruption, interrupted


@pytest.mark.long
@pytest.mark.filterwarnings("ignore:coroutine .* was never awaited:RuntimeWarning")
def test_opening_that_is_interrupted_anywhere_leaves_nothing_open(path: Path) -> None:
    points = 0
    for at in range(10_000):
        try:
            log = interrupted(lambda: quorumlog.open(path), at)
        except Interruption:
            points += 1
            with quorumlog.open(path) as log:
                log.ensure_topic("orders")
        else:
            log.close()
            break
    assert points > 10


@pytest.mark.slow
async def test_a_log_that_is_closed_while_it_opens_is_free_when_close_returns(path: Path) -> None:
    """As an interrupted open() does: it cancels the opening, and closes without waiting for its end."""
    # Opening waits for threads, so the number of turns that it takes has no bound.
    for turns in itertools.chain(range(100), (int(100 * 1.1**each) for each in itertools.count())):
        log = quorumlog.open_async(path)
        opening = asyncio.ensure_future(log.connect())
        for _ in range(turns):
            await asyncio.sleep(0)
        was_open = opening.done()
        opening.cancel()
        await log.close()
        async with quorumlog.open_async(path):
            pass
        await asyncio.gather(opening, return_exceptions=True)
        if was_open:
            break
    assert turns > 2
