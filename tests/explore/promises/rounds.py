"""Rounds drawn from a seed, until the time is up; and the first promise, as a function."""

from __future__ import annotations

import asyncio
import os
import random
import time
from collections.abc import Coroutine, Iterator
from contextlib import contextmanager
from typing import Any, TypeVar

from quorumlog.client.base.loop_thread import LoopThread
from tests.support.seeds import SEED
from tests.support.waiting import UNIT_S

SECONDS_VARIABLE = "QUORUMLOG_TEST_SECONDS"
SECONDS = float(os.environ.get(SECONDS_VARIABLE, "0"))  # without it, each test has its minimum of rounds
_SHARES = 20  # tests that draw rounds

# Far above what any call may take with the timeouts that the tests give: a call that takes so long hangs.
DEADLINE_S = 20.0

_Result = TypeVar("_Result")


class PromiseBroken(AssertionError):
    """A call did not end, or a record was lost."""


def rounds(at_least: int = 1) -> Iterator[tuple[int, random.Random]]:
    """Yield a seed and its dice for each round, until this test has had its share of the time."""
    end_s = time.monotonic() + SECONDS / _SHARES
    seed = SEED
    while seed < SEED + at_least or time.monotonic() < end_s:
        yield seed, random.Random(seed)
        seed += 1


@contextmanager
def reported(seed: int) -> Iterator[None]:
    """Add to whatever goes wrong how to repeat it."""
    try:
        yield
    except BaseException as error:
        error.add_note(f"repeat with: make explore ONLY=promises SEED={seed}")
        raise


def _let_go() -> None:
    """End what threads of the synchronous flavour wait for, or the test's own loop could never be closed."""
    loop = LoopThread.shared()._loop

    def cancel() -> None:
        for task in asyncio.all_tasks(loop):  # but not those of the nodes, on the same loop
            code = getattr(task.get_coro(), "cr_code", None)
            if code is not None and "/client/" in code.co_filename:
                task.cancel()

    loop.call_soon_threadsafe(cancel)


async def ended(
    what: str, work: Coroutine[Any, Any, _Result], within_s: float = DEADLINE_S
) -> _Result | Exception:
    """Return the result or the error of a call. Raises PromiseBroken if it does not end."""
    task = asyncio.ensure_future(work)
    done, _ = await asyncio.wait((task,), timeout=within_s * UNIT_S)
    if not done:
        where = [f"{frame.f_code.co_qualname}:{frame.f_lineno}" for frame in task.get_stack()]
        task.cancel()
        _let_go()
        raise PromiseBroken(f"{what} has not ended after {within_s * UNIT_S:g} s; it is at {where}")
    if task.cancelled():
        raise PromiseBroken(f"{what} was cancelled, and not by us")
    error = task.exception()
    if error is None:
        return task.result()
    if not isinstance(error, Exception):
        raise error
    return error
