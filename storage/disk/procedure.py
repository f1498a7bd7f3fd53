"""Procedure: a disk operation of several fsyncs, written so that the caller chooses the thread that waits."""

from __future__ import annotations

from collections.abc import Callable, Generator
from typing import TypeAlias

from quorumlog.storage.disk.files import NO_SPACE_ERRORS
from quorumlog.storage.errors import NoSpace, Postponed

# It yields each blocking call, of at most one fsync, and gets that call's exception, if any.
DiskSteps: TypeAlias = Generator[Callable[[], object], None, None]


def repeatable(step: Callable[[], object]) -> Callable[[], None]:
    """Make an idempotent step raise Postponed on a full disk. Its fsync must fail with SyncFailed."""

    def run() -> None:
        try:
            step()
        except (OSError, NoSpace) as error:
            if isinstance(error, OSError) and error.errno not in NO_SPACE_ERRORS:
                raise
            raise Postponed(f"cannot update a segment: {error}") from error

    return run


class Procedure:
    """Drives `DiskSteps`: the owning thread calls `advance`, then any thread `run`, in turn, until `is_done`.

    The code between the yields changes memory, so it runs in the owning thread.
    """

    def __init__(self, steps: DiskSteps) -> None:
        self.is_done = False
        self._steps = steps
        self._step: Callable[[], object] | None = None
        self._error: Exception | None = None

    def advance(self) -> None:
        """Continue up to the next blocking call. An error ends the procedure, and is raised here."""
        assert self._step is None, "the previous step must run before the next"
        error, self._error = self._error, None
        self.is_done = True
        try:
            self._step = next(self._steps) if error is None else self._steps.throw(error)
        except StopIteration:
            return
        self.is_done = False

    def run(self) -> None:
        """Make the blocking call that is due, if any. After Postponed, it is still due."""
        step, self._step = self._step, None
        try:
            if step is not None:
                step()
        except Postponed:
            self._step = step
            raise
        except Exception as error:  # noqa: BLE001 (`advance` raises it)
            self._error = error

    def finish(self) -> None:
        """Do all remaining steps in this thread. After Postponed, a later call resumes them."""
        while not self.is_done:
            self.run()
            self.advance()
