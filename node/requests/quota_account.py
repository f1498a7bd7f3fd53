"""QuotaAccount: decides when each request of one client passes one quota. It does no I/O and has no clock.

A request is charged whole when it passes, so one of any size can pass. What exceeds the quota is a debt,
which time pays off. Requests wait for that in order of arrival. A small request may also overtake the debt
and the larger waiters, as long as such requests stay within a share of the quota.
"""

from __future__ import annotations

from collections import OrderedDict
from dataclasses import dataclass
from math import inf
from typing import Final

BURST_S: Final = 1.0  # an idle client saves up this much of its quota, so that an uneven load is not delayed
SHARE: Final = 0.2  # of the quota, for overtaking: it lengthens the wait of a large request by a quarter
SMALL_S: Final = 0.02  # the largest small request, in seconds of quota: the share passes ten of them a second


@dataclass(slots=True, eq=False)
class Ticket:
    """The place of a waiting request."""

    size: int
    owed_before: int  # the account's total of `owe` when the request arrived
    is_charged: bool = False


class _Debt:
    """A token bucket whose balance may be negative."""

    __slots__ = ("paid_s", "rate")

    def __init__(self, rate: float) -> None:
        self.rate = rate
        self.paid_s = -inf  # the time at which the debt is paid off

    def add(self, size: int, now_s: float) -> None:
        self.paid_s = max(self.paid_s, now_s - BURST_S) + size / self.rate


class QuotaAccount:
    """The debt and the waiting requests of one client, for one kind of quota.

    - Every request that passes is charged to the quota once, also if it overtakes.
    - Only small requests overtake, and they never overtake each other.
    - A waiter is delayed by what came before it, and by the share. A later `owe` does not delay it.
    """

    def __init__(self, rate: int, *, has_share: bool) -> None:
        self._debt = _Debt(rate)
        self._share = _Debt(rate * SHARE)
        self._small_size_max = rate * SMALL_S if has_share else 0
        # These are ordered sets. A plain dict is slow to find its first key after many deletions.
        self._waiting: OrderedDict[Ticket, None] = OrderedDict()
        self._small_waiting: OrderedDict[Ticket, None] = OrderedDict()  # a subset of `_waiting`
        self._waiting_size = self._small_waiting_size = 0
        self._owed = 0  # the total of `owe`
        self._owed_in_debt = 0  # how much of that is in `_debt`; the rest is queued behind the first waiter

    @property
    def due_s(self) -> float | None:
        """The time at which `serve` lets the next waiter pass, or None if there is no waiter."""
        if self._small_waiting:
            return min(self._debt.paid_s, self._share.paid_s)
        return self._debt.paid_s if self._waiting else None

    def is_idle(self, now_s: float) -> bool:
        """Return whether a new account would behave the same."""
        return not self._waiting and max(self._debt.paid_s, self._share.paid_s) <= now_s - BURST_S

    def debt_s(self, now_s: float) -> float:
        """Return how long it takes to pay for all requests so far, including those that wait."""
        queued_size = self._waiting_size + self._owed - self._owed_in_debt
        return max(0.0, self._debt.paid_s + queued_size / self._debt.rate - now_s)

    def wait_s(self, size: int, now_s: float) -> float:
        """Estimate how long a new request would wait: for its turn, or for the share if that is sooner."""
        if not self._is_small(size):
            return self.debt_s(now_s)
        share_s = self._share.paid_s + self._small_waiting_size / self._share.rate - now_s
        return min(self.debt_s(now_s), max(0.0, share_s))

    def may_pass(self, size: int, now_s: float) -> bool:
        """Return whether a new request may pass at once."""
        return self._is_clear(now_s) or self._may_overtake(size, now_s)

    def try_charge(self, size: int, now_s: float) -> bool:
        """Charge a new request and return True if it may pass at once. Otherwise charge nothing."""
        if self._is_clear(now_s) or self.try_overtake(size, now_s):
            self._debt.add(size, now_s)
            return True
        return False

    def try_overtake(self, size: int, now_s: float) -> bool:
        """Count a request against the share and return True if it may overtake. The quota is not charged."""
        if self._may_overtake(size, now_s):
            self._share.add(size, now_s)
            return True
        return False

    def owe(self, size: int, now_s: float) -> None:
        """Charge a request that has passed without asking. It delays only requests that arrive after it."""
        self._owed += size
        self._collect_owed(now_s)

    def join(self, size: int) -> Ticket:
        """Queue a request that may not pass at once."""
        ticket = Ticket(size, self._owed)
        self._waiting[ticket] = None
        self._waiting_size += size
        if self._is_small(size):
            self._small_waiting[ticket] = None
            self._small_waiting_size += size
        return ticket

    def serve(self, now_s: float) -> list[Ticket]:
        """Charge and return the waiters that pass now."""
        served = []
        while (due_s := self.due_s) is not None and due_s <= now_s:
            if self._debt.paid_s <= now_s:
                ticket = next(iter(self._waiting))
            else:
                ticket = next(iter(self._small_waiting))
                self._share.add(ticket.size, now_s)
            self._debt.add(ticket.size, now_s)
            ticket.is_charged = True
            self._remove(ticket, now_s)
            served.append(ticket)
        return served

    def withdraw(self, ticket: Ticket, now_s: float) -> None:
        """Forget a request that will not run. If it has just been served, refund the quota."""
        if ticket.is_charged:
            self._debt.paid_s -= ticket.size / self._debt.rate
        else:
            self._remove(ticket, now_s)

    def _is_clear(self, now_s: float) -> bool:
        return not self._waiting and self._debt.paid_s <= now_s

    def _is_small(self, size: int) -> bool:
        # A read asks with size 0 and owes its real size afterwards, so no share could bound it.
        return 0 < size <= self._small_size_max

    def _may_overtake(self, size: int, now_s: float) -> bool:
        return self._is_small(size) and not self._small_waiting and self._share.paid_s <= now_s

    def _remove(self, ticket: Ticket, now_s: float) -> None:
        del self._waiting[ticket]
        self._waiting_size -= ticket.size
        if self._is_small(ticket.size):
            del self._small_waiting[ticket]
            self._small_waiting_size -= ticket.size
        self._collect_owed(now_s)

    def _collect_owed(self, now_s: float) -> None:
        """Add to the debt what was owed before the first waiter arrived."""
        owed = next(iter(self._waiting)).owed_before if self._waiting else self._owed
        self._debt.add(owed - self._owed_in_debt, now_s)
        self._owed_in_debt = owed
