"""QuotaAccount: decides when each request of one client passes one quota. It does no I/O and has no clock.

A request is charged whole when it passes, so one of any size can pass. What exceeds the quota is a debt,
which time pays off. Streams and unary requests wait for that in two queues, which take turns. A small request
may also overtake the debt and the larger waiters, as long as such requests stay within a share of the quota.

A unary request cannot wait for a long debt. When it is refused, it leaves a reservation in its queue, and the
turn of that reservation is saved for the next unary request. Streams are not stopped until the retry arrives:
the caller may add a backoff of any length, or never return.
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


class _Queue:
    """Tickets in order of arrival, and the sum of their sizes."""

    __slots__ = ("_tickets", "size")

    def __init__(self) -> None:
        self.size = 0
        # This is an ordered set. A plain dict is slow to find its first key after many deletions.
        self._tickets: OrderedDict[Ticket, None] = OrderedDict()

    def __len__(self) -> int:
        return len(self._tickets)

    @property
    def first(self) -> Ticket:
        return next(iter(self._tickets))

    def add(self, ticket: Ticket) -> None:
        self._tickets[ticket] = None
        self.size += ticket.size

    def discard(self, ticket: Ticket) -> None:
        if ticket in self._tickets:
            del self._tickets[ticket]
            self.size -= ticket.size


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
    - Within a queue only small requests overtake, and they never overtake each other.
    - A waiter is delayed by the debt, by those before it in its queue, by one request of the other queue for
      each of them and for itself, and by the share. A later `owe` does not delay it.
    - There is at most one reservation or saved turn, so at most one large request passes ahead of the debt.
    """

    def __init__(self, rate: int, *, has_share: bool) -> None:
        self._debt = _Debt(rate)
        self._share = _Debt(rate * SHARE)
        self._small_size_max = rate * SMALL_S if has_share else 0
        self._waiting = _Queue()
        self._streams, self._unary = _Queue(), _Queue()  # each waiter is also in one of these
        self._small_waiting = _Queue()  # and here, if it is small
        self._is_unary_next = True
        self._reservation: Ticket | None = None  # waits in `_unary`
        self._has_saved_turn = False  # only while `_unary` is empty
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
        queued_size = self._waiting.size + self._owed - self._owed_in_debt
        return max(0.0, self._debt.paid_s + queued_size / self._debt.rate - now_s)

    def credit(self, now_s: float) -> float:
        """Return how much can be charged without leaving a debt. While a request waits, that is nothing."""
        return 0.0 if self._waiting else min(max(0.0, now_s - self._debt.paid_s), BURST_S) * self._debt.rate

    def wait_s(self, size: int, now_s: float, *, is_unary: bool) -> float:
        """Estimate how long a new request would wait: for its turn, or for the share if that is sooner."""
        wait_s = self.debt_s(now_s)
        if is_unary and self._streams:
            stream_turns = len(self._unary) + (0 if self._is_unary_next else 1)
            skipped_part = max(0.0, 1 - stream_turns / len(self._streams))
            wait_s -= skipped_part * self._streams.size / self._debt.rate
        if self._is_small(size):
            wait_s = min(wait_s, self._share.paid_s + self._small_waiting.size / self._share.rate - now_s)
        return max(0.0, wait_s)

    def may_pass(self, size: int, now_s: float) -> bool:
        """Return whether a new request may pass at once."""
        return self._is_clear(now_s) or self._may_overtake(size, now_s)

    def try_charge(self, size: int, now_s: float, *, is_unary: bool = False) -> bool:
        """Charge a new request and return True if it may pass at once. Otherwise charge nothing."""
        if self._is_clear(now_s) or self.try_overtake(size, now_s) or (is_unary and self._take_saved_turn()):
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

    def join(self, size: int, *, is_unary: bool = False) -> Ticket:
        """Queue a request that may not pass at once."""
        ticket = Ticket(size, self._owed)
        self._waiting.add(ticket)
        (self._unary if is_unary else self._streams).add(ticket)
        if self._is_small(size):
            self._small_waiting.add(ticket)
        return ticket

    def reserve(self) -> None:
        """Keep a place for the retry of a unary request that was refused."""
        if self._reservation is None and not self._has_saved_turn:
            self._reservation = self.join(0, is_unary=True)

    def serve(self, now_s: float) -> list[Ticket]:
        """Charge and return the waiters that pass now."""
        served = []
        while (due_s := self.due_s) is not None and due_s <= now_s:
            if self._debt.paid_s <= now_s:
                ticket = self._next_in_turn()
            else:
                ticket = self._small_waiting.first
                self._share.add(ticket.size, now_s)
            if ticket is self._reservation:
                self._reservation = None
                self._remove(ticket, now_s)
                if not self._unary:
                    self._has_saved_turn = True
                    continue
                ticket = self._unary.first  # the retry may be waiting already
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

    def _take_saved_turn(self) -> bool:
        had_turn, self._has_saved_turn = self._has_saved_turn, False
        return had_turn

    def _next_in_turn(self) -> Ticket:
        """Return the first waiter of the queue whose turn it is, and give the next turn to the other one."""
        if self._unary and (self._is_unary_next or not self._streams):
            self._is_unary_next = False
            return self._unary.first
        self._is_unary_next = True
        return self._streams.first

    def _remove(self, ticket: Ticket, now_s: float) -> None:
        for queue in self._waiting, self._streams, self._unary, self._small_waiting:
            queue.discard(ticket)
        self._collect_owed(now_s)

    def _collect_owed(self, now_s: float) -> None:
        """Add to the debt what was owed before the first waiter arrived."""
        owed = self._waiting.first.owed_before if self._waiting else self._owed
        self._debt.add(owed - self._owed_in_debt, now_s)
        self._owed_in_debt = owed
