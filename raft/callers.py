"""Connects coroutines to a replica: futures for its outcomes, and waits for conditions on its state."""

from __future__ import annotations

import asyncio
from collections.abc import Callable
from functools import partial
from typing import Any

from quorumlog.raft.base.errors import OutcomeUnknown, RaftError, Stopping
from quorumlog.raft.fail_stop import FailStop
from quorumlog.raft.peer_sessions import PeerSessions
from quorumlog.raft.replica import Replica


def settle(future: asyncio.Future[Any], outcome: object) -> None:
    """Give a future its outcome, unless the caller has stopped waiting."""
    if future.done():
        return
    if isinstance(outcome, Exception):
        future.set_exception(outcome)
        future.exception()  # marks it as retrieved: a caller that timed out never awaits it
    else:
        future.set_result(outcome)


class Callers:
    """Tracks the coroutines that wait on the replica. Call `check` whenever its state may have changed."""

    def __init__(
        self,
        replica: Replica,
        sessions: PeerSessions,
        fail_stop: FailStop,
        on_event: Callable[[Callable[[], object]], None],
    ) -> None:
        self.is_stopped = False  # no tick will ever end a wait
        self._loop = asyncio.get_running_loop()
        self._replica = replica
        self._sessions = sessions
        self._fail_stop = fail_stop
        self._on_event = on_event
        self.waiting: list[Callable[[], None]] = []  # one check for each caller in `until`

    def check(self) -> None:
        """Wake the callers whose conditions now hold."""
        for check in list(self.waiting):
            check()

    def begin(self, ask: Callable[[Callable[[Any], None]], object]) -> asyncio.Future[Any]:
        """Call `ask(callback)` to start a replica operation, and return a future for its outcome."""
        future = self._loop.create_future()
        self.submit(ask, partial(settle, future))
        return future

    def submit(self, ask: Callable[[Callable[[Any], None]], object], resolve: Callable[[Any], None]) -> None:
        """Call `ask(callback)` to start a replica operation, and pass its outcome to `resolve`."""
        if self.is_stopped:
            why = self._fail_stop.why_failed
            raise Stopping("this node has stopped" if why is None else f"this log has failed: {why}")

        def with_leader_address(outcome: object) -> None:
            resolve(
                self._sessions.with_leader_address(outcome) if isinstance(outcome, RaftError) else outcome
            )

        try:
            ask(with_leader_address)
        except RaftError as error:
            raise self._sessions.with_leader_address(error) from None
        except Exception as error:
            self._fail_stop.fail(error)
            raise OutcomeUnknown(f"this log has failed: {self._fail_stop.why_failed}") from error

    async def until(self, condition: Callable[[], bool], deadline: float) -> None:
        """Wait until the condition holds. Raises TimeoutError at `deadline`, by the loop's clock."""
        if condition():
            return
        reached = self._loop.create_future()

        def check() -> None:
            if condition() and not reached.done():
                reached.set_result(None)

        self.waiting.append(check)
        self._on_event(self._replica.follower.report_waiters)
        try:
            async with asyncio.timeout_at(deadline):
                await reached
        finally:
            self.waiting.remove(check)
