"""Asserts, in tests, that the event loop of a serving node never waits for an fsync.

A blocked loop sends no heartbeats, so slow disks would cause elections, and each election more fsyncs. The
tests set VARIABLE, which their node processes inherit. Production does not check, because there a late
heartbeat is better than an exit.
"""

from __future__ import annotations

import asyncio
import os
from collections.abc import Iterator
from contextlib import contextmanager, suppress
from typing import Final
from weakref import WeakKeyDictionary

from quorumlog.storage.disk.files import SYNC_CHECKS

VARIABLE: Final = "CHECK_QUORUMLOG_LOOP"

_node_counts: WeakKeyDictionary[asyncio.AbstractEventLoop, int] = WeakKeyDictionary()


def enforce() -> None:
    """Turn the check on for this process."""
    if not SYNC_CHECKS:
        SYNC_CHECKS.append(check)


def count_nodes(change: int) -> None:
    """Record that a node on the running loop has begun (1) or ceased (-1) to serve."""
    loop = asyncio.get_running_loop()
    _node_counts[loop] = _node_counts.get(loop, 0) + change


@contextmanager
def blocking_allowed() -> Iterator[None]:
    """Suspend the check for the running loop, if there is one."""
    loop = _running_loop()
    count = 0 if loop is None else _node_counts.pop(loop, 0)
    try:
        yield
    finally:
        if count:
            count_nodes(count)


def check() -> None:
    """Raise AssertionError on the loop of a serving node."""
    loop = _running_loop()
    assert loop is None or not _node_counts.get(loop), "an fsync must not block the loop of a serving node"


def _running_loop() -> asyncio.AbstractEventLoop | None:
    with suppress(RuntimeError):
        return asyncio.get_running_loop()
    return None


if os.environ.get(VARIABLE):
    enforce()
