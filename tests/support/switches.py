"""Thread switches at every point at which a debugger or tracer allows one.

A trace function is Python code, so another thread can run whenever it is called, which can be before every
instruction. Here the trace function itself does the other thread's work. So the n-th point can be tried for
each n, without a clock. This suits code that takes no lock.
"""

from __future__ import annotations

import itertools
import sys
from collections.abc import Callable, Iterator
from types import FrameType
from typing import Any, TypeVar

_Result = TypeVar("_Result")


class Switch:
    """A switch to another thread at instruction number `at`, counting only in some code: see switches()."""

    def __init__(self, at: int, within: tuple[str, ...], functions: tuple[str, ...]) -> None:
        self._left = at
        self._within = within
        self._functions = functions
        self.has_happened = False

    def run(self, work: Callable[[], _Result], meanwhile: Callable[[], object]) -> _Result:
        """Return the result of `work`, which pauses at the switch while `meanwhile` runs."""

        def trace(frame: FrameType, event: str, argument: object) -> Any:
            code = frame.f_code
            is_named = not self._functions or code.co_name in self._functions
            if not (is_named and code.co_filename.endswith(self._within)):
                return None
            frame.f_trace_opcodes = True
            self._left -= 1
            if self._left == -1:
                self.has_happened = True
                meanwhile()
            return trace

        before = sys.gettrace()
        sys._getframe().f_trace_opcodes = True  # Python 3.12 needs this before settrace()
        sys.settrace(trace)
        try:
            return work()
        finally:
            sys.settrace(before)


def switches(*within: str, functions: tuple[str, ...] = ()) -> Iterator[Switch]:
    """Yield a switch at each point in turn, until the work has ended before one.

    The points are those in files whose names end in `within`, and only in `functions` if any are given.
    """
    for at in itertools.count():
        yield (switch := Switch(at, within, functions))
        if not switch.has_happened:
            assert at, f"nothing ran in {within}"
            return
