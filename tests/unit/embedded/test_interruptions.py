"""Opening takes the directory's lock: whatever interrupts it leaves the directory free."""

from __future__ import annotations

import asyncio
import itertools
from contextlib import suppress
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


@pytest.mark.parametrize("closes", [False, True])
@pytest.mark.long
async def test_opening_that_is_cancelled_in_any_turn_frees_the_directory(path: Path, *, closes: bool) -> None:
    """`closes`: as an interrupted open() does, without waiting for the end of the opening."""
    # Opening waits for threads, so the number of turns that it takes has no bound.
    for turns in itertools.chain(range(100), (int(100 * 1.1**each) for each in itertools.count())):
        log = quorumlog.open_async(path)
        opening = asyncio.ensure_future(log.connect())
        for _ in range(turns):
            await asyncio.sleep(0)
        was_open = opening.done()
        opening.cancel()
        await (log.close() if closes or was_open else asyncio.wait([opening]))
        async with quorumlog.open_async(path):
            pass
        with suppress(asyncio.CancelledError):
            await opening
        if was_open:
            break
    assert turns > 2
