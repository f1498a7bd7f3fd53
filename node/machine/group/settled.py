"""The done and failed jobs of one partition, beyond the queue's committed offset."""

from __future__ import annotations

from bisect import bisect_left, bisect_right
from collections.abc import Iterable, Iterator, Sequence
from itertools import accumulate, pairwise
from typing import Final, NamedTuple, TypeAlias

from quorumlog.node.machine.group.offset_set import NO_END, OffsetSet
from quorumlog.proto import entry_pb2

Run: TypeAlias = tuple[int, int]  # first offset, and the one after the last

FEW_RUNS: Final = 256  # a part of the log's format: see Settled.passed


class Failure(NamedTuple):
    """How often a record has failed, and how long to wait before the next attempt."""

    attempts: int
    delay_ms: int
    since_ms: int = 0  # by the log's time


class Settled:
    """The jobs of one partition that are done or have failed, beyond the queue's committed offset.

    Done jobs are stored as *runs*: sorted, non-adjacent offset ranges. No job is both done and failed. A job
    in `reopened` is open, even within a run or before the committed offset, because its timer has ended.

    Jobs that get a timer or are cancelled may be scattered over any backlog. Beyond a few runs they are in
    `passed`, which has no limit.
    """

    __slots__ = ("_ends", "_firsts", "failed", "passed", "reopened")

    def __init__(self, runs: Iterable[Run] = (), failed: Iterable[tuple[int, Failure]] = ()) -> None:
        self._firsts: list[int] = []
        self._ends: list[int] = []
        for first, end in runs:
            self._firsts.append(first)
            self._ends.append(end)
        self.failed: dict[int, Failure] = dict(failed)
        self.reopened: dict[int, int] = {}  # by offset: the time from which its age counts; 0: its append
        self.passed = OffsetSet()  # disjoint from the runs

    def __bool__(self) -> bool:
        return bool(self._firsts or self.failed or self.reopened or self.passed)

    def __len__(self) -> int:
        """Return the number of ranges of completed jobs plus the number of failed and reopened jobs."""
        return len(self._firsts) + len(self.failed) + len(self.reopened)

    @property
    def runs(self) -> Iterator[Run]:
        """The offset ranges of completed jobs, as (first, end) with `end` exclusive."""
        return zip(self._firsts, self._ends, strict=True)

    @property
    def done_count(self) -> int:
        """The completed jobs after the committed offset, less all reopened ones. It can be negative."""
        return sum(self._ends) - sum(self._firsts) + len(self.passed) - len(self.reopened)

    @property
    def last_end(self) -> int:
        """The end of the last run; 0 if there is none."""
        return self._ends[-1] if self._ends else 0

    def is_open(self, offset: int, committed: int) -> bool:
        """Return whether a job has yet to be completed, given the queue's committed offset."""
        return offset in self.reopened or (offset >= committed and not self.is_done(offset))

    def count_below(self, offset: int) -> int:
        """Return how many of the jobs that were completed out of order lie before this offset."""
        in_runs = sum(min(end, offset) - first for first, end in self.runs if first < offset)
        return in_runs + self.passed.count(0, offset)

    def is_done(self, offset: int) -> bool:
        return offset < self.done_until(offset)

    def done_until(self, offset: int) -> int:
        """Return the first offset at or after `offset` whose job is not completed."""
        while True:
            number = bisect_right(self._firsts, offset) - 1
            offset = max(offset, self._ends[number]) if number >= 0 else offset
            if not self.passed or offset not in self.passed:
                return offset
            offset = self.passed.end_of_run(offset)

    def next_done(self, offset: int) -> int | None:
        """Return the start of the next range of completed jobs after `offset`, or None."""
        number = bisect_right(self._firsts, offset)
        first = self._firsts[number] if number < len(self._firsts) else NO_END
        first = min(first, self.passed.first_from(offset + 1)) if self.passed else first
        return None if first == NO_END else first

    def overlaps(self, run: Run) -> bool:
        """Return whether any job in the offset range `run` is completed."""
        following = self.next_done(run[0])
        return self.is_done(run[0]) or (following is not None and following < run[1])

    def add(self, run: Run) -> None:
        """Mark the jobs in the offset range `run` as completed."""
        first, end = run
        if self.passed:  # so that it can join the next run
            self.passed.cut(first, end := self.passed.end_of_run(end))
        low, high = bisect_left(self._ends, first), bisect_right(self._firsts, end)
        if low < high:
            first, end = min(first, self._firsts[low]), max(end, self._ends[high - 1])
        self._firsts[low:high] = [first]
        self._ends[low:high] = [end]
        self._forget_failures(*run)

    def pass_over(self, committed: int, offsets: Iterable[int]) -> int:
        """Like complete(), for open jobs that may be scattered over any backlog."""
        for offset in offsets:
            joins = (
                offset - 1 in self._last_run_before(offset)
                or offset in self.failed
                or offset in self.reopened
            )
            if joins or len(self) < FEW_RUNS:
                committed = self.complete(committed, [(offset, offset + 1)])
            else:
                self.passed.add(offset)
        return self.advance(committed)

    def _last_run_before(self, offset: int) -> range:
        number = bisect_left(self._firsts, offset) - 1
        return range(self._firsts[number], self._ends[number]) if number >= 0 else range(0)

    def complete(self, committed: int, runs: Iterable[Run]) -> int:
        """Mark the jobs in these ranges as completed, and return the queue's new committed offset."""
        for first, end in runs:
            if self.reopened:
                self.close(first, end)
            if end > committed and not (self.passed and self.passed.end_of_run(first) >= end):
                self.add((max(first, committed), end))
        return self.advance(committed)

    def close(self, first: int, end: int) -> None:
        """Forget the reopened jobs in an offset range."""
        for offset in (
            [first] if end == first + 1 else [each for each in self.reopened if first <= each < end]
        ):
            if self.reopened.pop(offset, None) is not None:
                self.failed.pop(offset, None)

    def advance(self, offset: int) -> int:
        """Advance a queue's committed offset past consecutive completed jobs, and return the new offset."""
        reached = self.done_until(offset)
        if self.passed:
            self.passed.cut(0, reached)
        below = bisect_right(self._firsts, reached)
        del self._firsts[:below], self._ends[:below]
        return reached

    def lift(self, start: int) -> int:
        """Forget the jobs before a trimmed partition's new start; return the queue's new committed offset."""
        self.failed = {
            each: kept for each, kept in self.failed.items() if each >= start or each in self.reopened
        }
        return self.advance(start)

    def fail(self, offset: int, failure: Failure, committed: int = 0) -> None:
        """Record a job's failed attempt, unless the job is completed or the attempt is out of sequence."""
        known = self.failed.get(offset)
        if self.is_open(offset, committed) and failure.attempts == (known.attempts if known else 0) + 1:
            self.failed[offset] = failure

    def copy(self) -> Settled:
        copied = Settled(self.runs, self.failed.items())
        copied.reopened, copied.passed = dict(self.reopened), self.passed.copy()
        return copied

    def to_state(self, offset: int) -> entry_pb2.SettledRecords:
        """Encode the completed and failed jobs for a snapshot, relative to the committed offset `offset`."""
        return entry_pb2.SettledRecords(
            runs=lengths_of(offset, self.runs),
            failed=failed_records(self.failed.items()),
            reopened=self.reopened,
            passed=self.passed.to_state(),
        )

    @classmethod
    def of(cls, state: entry_pb2.SettledRecords, offset: int) -> Settled:
        """Load the completed and failed jobs from a snapshot, given the queue's committed offset."""
        failed = [
            (each.offset, Failure(each.attempts, each.delay_ms, each.since_ms)) for each in state.failed
        ]
        made = cls(runs_of(offset, [0, *state.runs]), failed)
        made.reopened, made.passed = dict(state.reopened), OffsetSet.of(state.passed)
        return made

    def _forget_failures(self, first: int, end: int) -> None:
        if end - first < len(self.failed):
            for offset in range(first, end):
                self.failed.pop(offset, None)
        else:
            self.failed = {each: kept for each, kept in self.failed.items() if not first <= each < end}


def runs_of(first: int, lengths: Sequence[int]) -> Iterator[Run]:
    """Decode run lengths into the offset ranges of completed jobs.

    `lengths` alternates between the lengths of completed and uncompleted ranges, starting at offset `first`.
    """
    bounds = list(accumulate(lengths, initial=first))
    return (run for number, run in enumerate(pairwise(bounds)) if number % 2 == 0 and run[0] < run[1])


def lengths_of(offset: int, runs: Iterable[Run]) -> list[int]:
    """Encode the offset ranges of completed jobs as run lengths.

    The result alternates between the lengths of uncompleted and completed ranges, starting at `offset`.
    """
    lengths = []
    for first, end in runs:
        lengths += [first - offset, end - first]
        offset = end
    return lengths


def failed_records(failed: Iterable[tuple[int, Failure]]) -> list[entry_pb2.FailedRecord]:
    """Convert failed jobs to protobuf messages for a log entry or snapshot, sorted by offset."""
    return [entry_pb2.FailedRecord(offset=offset, **failure._asdict()) for offset, failure in sorted(failed)]
