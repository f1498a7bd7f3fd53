"""The planted bugs in conditional appends and in the timers of jobs."""

from __future__ import annotations

from typing import Final

from tests.explore.mutants.mutant import Mutant

_KEYS: Final = ("tests/simulated/test_keys.py", "tests/explore/features/test_keys.py")
_JOBS: Final = ("tests/explore/features/test_jobs.py",)
_APPENDING: Final = "node/service/appending"
_QUEUE: Final = "node/service/group/queue"
_UNSEEN: Final = {"runs": "the random runs use no keys, and neither cancel nor retry with a timer"}


def _mutant(name, path, function, before, after, tests):
    return Mutant(name, path, function, before, after, tests, unseen=_UNSEEN)


FEATURES: Final = (
    _mutant(
        "a-condition-misses-a-compressed-write-in-flight",
        f"{_APPENDING}/key_writes.py",
        "KeyWrites._has_any",
        "if not is_packed and",
        "if",
        _KEYS,
    ),
    _mutant(
        "a-condition-misses-a-redaction-in-flight",
        f"{_APPENDING}/key_writes.py",
        "KeyWrites._is_in",
        'elif operation.HasField("redact"):',
        "elif False:",
        _KEYS,
    ),
    _mutant(
        "an-unconfirmed-leader-fails-a-condition",
        f"{_APPENDING}/key_conditions.py",
        "KeyConditions.submit",
        "if is_confirmed:",
        "if True:",
        _KEYS,
    ),
    _mutant(
        "a-timer-ends-when-it-leaves-its-first-lane",
        f"{_QUEUE}/scheduler.py",
        "_move",
        "(not timer.wait_ms and space > 0)",
        "space > 0",
        _JOBS,
    ),
    _mutant(
        "a-timer-forgets-how-long-it-has-waited",
        f"{_QUEUE}/timer_lanes.py",
        "TimerLanes.read",
        "max(0, each.wait_ms - waited_ms)",
        "each.wait_ms",
        _JOBS,
    ),
    _mutant(
        "a-cancelled-timer-reopens-its-job",
        "node/machine/group/job_moves.py",
        "_end_listed",
        "not waiting.ended.discard(each.offset) and waiting.listed",
        "waiting.ended.discard(each.offset) or waiting.listed",
        _JOBS,
    ),
    _mutant(
        "a-backward-seek-drops-waiting-jobs",
        "node/machine/group/waiting_jobs.py",
        "seek",
        "        if drops:\n",
        "        if True:\n",
        _JOBS,
    ),
)
