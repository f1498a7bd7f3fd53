"""Tracks when an operator set the cluster's append time back, and when its clock jumped forward."""

from __future__ import annotations

from collections.abc import Callable, Iterable, Sequence
from functools import partial
from typing import Final

from quorumlog.node.machine.part import Context, Part, Parts, Saved
from quorumlog.proto import entry_pb2

MAX_STEPS: Final = 16  # older steps are summed, which can only make a wait longer

_Pairs = Sequence[tuple[int, int]]


class ClockChanges(Part):
    """The replicated history of forward jumps and rewinds of the cluster's clock."""

    def __init__(self, _parts: Parts) -> None:
        # Never replaced, because storage holds a reference to it; see storage/format/rewinds.py.
        self.rewinds: list[tuple[int, int]] = []
        self.steps: _Pairs = ()  # the log's time after each step, and its size in ms; oldest first

    def after_steps_ms(self, time_ms: int) -> int:
        """Shift a past timestamp forward by the jumps that the cluster's clock has made since then.

        Elapsed time measured from the result excludes the jumps, so a jump cannot end a job's delay early.
        """
        moved_ms = time_ms
        for at_ms, size_ms in self.steps:
            if at_ms >= time_ms:
                moved_ms = min(moved_ms + size_ms, at_ms)
        return moved_ms

    def step(self, size_ms: int, context: Context) -> None:
        """Record that the cluster's clock jumped forward by `size_ms` before the entry being applied."""
        steps = [*self.steps, (context.time_ms, size_ms)]
        if len(steps) > MAX_STEPS:
            steps[:2] = [(steps[1][0], steps[0][1] + steps[1][1])]
        self.steps = steps

    def rewind_time(self, context: Context) -> None:
        earlier = [each for each in self.rewinds if each[1] < context.time_ms]
        self.rewinds[:] = [*earlier, (context.raft_index, context.time_ms)]
        self.steps = [(min(at_ms, context.time_ms), size_ms) for at_ms, size_ms in self.steps]

    def save(self) -> Saved:
        return partial(_write, tuple(self.rewinds), self.steps)

    def load(self, snapshot: entry_pb2.StateSnapshot) -> Callable[[], None]:
        rewinds = [(each.raft_index, each.time_ms) for each in snapshot.rewinds]
        return partial(self._adopt, rewinds, [(each.time_ms, each.size_ms) for each in snapshot.clock_steps])

    def _adopt(self, rewinds: _Pairs, steps: _Pairs) -> None:
        self.rewinds[:], self.steps = rewinds, steps


def _write(rewinds: _Pairs, steps: _Pairs, snapshot: entry_pb2.StateSnapshot) -> Iterable[bytes]:
    for raft_index, time_ms in rewinds:
        snapshot.rewinds.add(raft_index=raft_index, time_ms=time_ms)
    for time_ms, size_ms in steps:
        snapshot.clock_steps.add(time_ms=time_ms, size_ms=size_ms)
    return ()
