"""Counts Python calls, so that a test can bound work without measuring time."""

from __future__ import annotations

import asyncio
import sys
from collections.abc import Iterator
from contextlib import contextmanager
from dataclasses import dataclass
from types import FrameType
from unittest.mock import patch

from quorumlog.node.base import conversion_budget


@dataclass
class Work:
    """Calls made by the counted files."""

    total: int = 0
    longest_step: int = 0  # within one turn of the event loop


@contextmanager
def counting(*paths: str) -> Iterator[Work]:
    """Count the calls of this thread in files whose path contains one of these texts."""
    work, step = Work(), 0

    def count(frame: FrameType, event: str, _argument: object) -> None:
        nonlocal step
        if event in ("call", "c_call") and any(each in frame.f_code.co_filename for each in paths):
            step += 1
            work.total += 1
            work.longest_step = max(work.longest_step, step)
            if step == 1:
                asyncio.get_running_loop().call_soon(end_step)

    def end_step() -> None:
        nonlocal step
        step = 0

    sys.setprofile(count)
    try:
        # Slices grow when the loop's turns take long, which would make the count depend on the machine.
        with patch.object(conversion_budget, "_SLICE_US_MAX", conversion_budget._SLICE_US):
            yield work
    finally:
        sys.setprofile(None)
