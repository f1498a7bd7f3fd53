"""Mutes a Kafka connection while its client is over a quota.

A Kafka request is served first and waits afterwards. A small Produce that fits the quota's share for small
requests is spared that wait. Its connection has then paid for nothing, so it counts as a new one again.
"""

from __future__ import annotations

import asyncio
from collections.abc import Callable, Iterable
from typing import Final

from quorumlog.node.requests.throttle import WRITING, Throttle

_POLL_S: Final = 1.0  # between checks of a muted connection, since the quota may change


class QuotaMute:
    """The quota debts of one connection. While it has any, the connection starts no request."""

    def __init__(self, throttle: Throttle, resume: Callable[[], None]) -> None:
        self.debts: set[tuple[str, str]] = set()  # owner and kind of each quota
        self._throttle = throttle
        self._resume = resume
        self._until_s = 0.0  # later debts of its owner do not extend this, so connections take turns
        self._inherited: set[str] = set()  # the kinds that `inherit` has looked at
        self._request_size = 0  # of the request that `inherit` saw last
        self._timer: asyncio.TimerHandle | None = None

    def charge(self, owner: str, kind: str, size: int) -> int:
        """Charge a quota, and return for how many milliseconds the connection is muted."""
        self._throttle.owe(owner, kind, size)
        is_write_in_debt = kind == WRITING and self._throttle.debt_s(owner, kind) > 0
        if is_write_in_debt and self._throttle.try_overtake(owner, kind, self._request_size):
            self._inherited.discard(kind)
            return 0
        return self._mute(owner, kind)

    def inherit(self, kinds: Iterable[str], owner: Callable[[], str], request_size: int) -> None:
        """Take on the owner's debts before the first request of a kind, so reconnecting gains nothing.

        Call it before each request.
        """
        self._request_size = request_size
        for kind in kinds:
            if kind not in self._inherited:
                self._inherited.add(kind)
                if not self._throttle.may_pass(name := owner(), kind, request_size):
                    self._mute(name, kind)

    def cancel(self) -> None:
        """Stop waiting for the debts to be paid."""
        if self._timer is not None:
            self._timer.cancel()

    def _mute(self, owner: str, kind: str) -> int:
        if (debt_s := self._throttle.debt_s(owner, kind)) > 0:
            self._throttle.count_held(owner, kind, debt_s)
            self.debts.add((owner, kind))
            self._until_s = max(self._until_s, asyncio.get_running_loop().time() + debt_s)
            self._check_after(debt_s)
        return min(int(debt_s * 1000), 2**31 - 1)

    def _check_after(self, debt_s: float) -> None:
        self.cancel()
        self._timer = asyncio.get_running_loop().call_later(min(debt_s, _POLL_S), self._check)

    def _check(self) -> None:
        left_s = self._until_s - asyncio.get_running_loop().time()
        if (debt_s := min(left_s, max(self._throttle.debt_s(*each) for each in self.debts))) > 0:
            self._check_after(debt_s)
        else:
            self.debts.clear()
            self._until_s = 0.0
            self._resume()
