"""Callers: coroutines that wait for a replica, by its outcomes or until a condition holds."""

from __future__ import annotations

import asyncio
from collections.abc import Callable
from functools import partial
from typing import Any, Final

from quorumlog.raft.base.errors import OutcomeUnknown, RaftError, Stopping
from quorumlog.raft.replica import Replica
from quorumlog.raft.shell.guard import Guard
from quorumlog.raft.shell.peer_sessions import PeerSessions

LOOK_S: Final = 0.02  # how often the conditions are looked at, beside each applied entry


def settle(landed: asyncio.Future[Any], outcome: object) -> None:
    """Give a future its outcome, unless the caller has stopped waiting."""
    if landed.done():
        return
    if isinstance(outcome, Exception):
        landed.set_exception(outcome)
        landed.exception()  # marks it as seen: a caller whose time is up does not ask for it
    else:
        landed.set_result(outcome)


class Callers:
    """See the module. `look` is to be called after each tick and each applied entry."""

    def __init__(
        self,
        replica: Replica,
        sessions: PeerSessions,
        guard: Guard,
        happened: Callable[[Callable[[], object]], None],
    ) -> None:
        self.is_stopped = False  # no tick will ever end a wait
        self._loop = asyncio.get_running_loop()
        self._replica = replica
        self._sessions = sessions
        self._guard = guard
        self._happened = happened
        self.waiting: list[Callable[[], None]] = []  # one look for each caller in `until`

    def look(self) -> None:
        """Look whether the conditions hold now."""
        for look in list(self.waiting):
            look()

    def begin(self, ask: Callable[[Callable[[Any], None]], object]) -> asyncio.Future[Any]:
        """Ask the replica; the future gets the outcome. Raises at once if the failure is known at once."""
        landed = self._loop.create_future()
        self.submit(ask, partial(settle, landed))
        return landed

    def submit(self, ask: Callable[[Callable[[Any], None]], object], resolve: Callable[[Any], None]) -> None:
        """As `begin`, with a callback for the outcome."""
        if self.is_stopped:
            why = self._guard.why_failed
            raise Stopping("this node has stopped" if why is None else f"this log has failed: {why}")

        def located(outcome: object) -> None:
            resolve(self._sessions.located(outcome) if isinstance(outcome, RaftError) else outcome)

        try:
            ask(located)
        except RaftError as error:
            raise self._sessions.located(error) from None
        except Exception as error:
            self._guard.fail(error)
            raise OutcomeUnknown(f"this log has failed: {self._guard.why_failed}") from error

    async def until(self, condition: Callable[[], bool], deadline: float) -> None:
        """Wait until the condition holds. Raises TimeoutError at `deadline`, by the loop's clock."""
        if condition():
            return
        reached = self._loop.create_future()

        def look() -> None:
            if condition() and not reached.done():
                reached.set_result(None)

        self.waiting.append(look)
        self._happened(self._replica.follower.await_commit)
        try:
            async with asyncio.timeout_at(deadline):
                await reached
        finally:
            self.waiting.remove(look)
