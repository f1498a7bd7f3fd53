"""A quota's account on generated schedules: the rate holds, the order holds, and no request starves."""

from __future__ import annotations

from random import Random

import pytest

from quorumlog.node.requests.quota_account import BURST_S, SHARE, SMALL_S, QuotaAccount, Ticket

RATE = 10_000
SMALL = int(RATE * SMALL_S)
LARGE = 3 * RATE
STEP_S = 0.02
STEPS = 3_000


class Schedule:
    """Drives an account step by step, and checks each request that passes."""

    def __init__(self, *, has_unary: bool = False) -> None:
        self.account = QuotaAccount(RATE, has_share=True)
        self.now_s = 0.0
        self.passed = self.owed = 0
        self.waiting: dict[Ticket, float] = {}  # in order of arrival: the time by which each must pass
        self._unary: set[Ticket] = set()
        self._turn_size = LARGE if has_unary else 0  # the most that a turn of the other queue takes

    def request(self, size: int, *, is_unary: bool = False) -> None:
        may_pass = self.account.may_pass(size, self.now_s)
        has_passed = self.account.try_charge(size, self.now_s, is_unary=is_unary)
        assert has_passed == may_pass or (has_passed and is_unary)
        ahead = self._queue(is_unary)
        if has_passed:
            self._count(size, ahead)
            return
        # The other queue gets a turn for each waiter of this one, and for a reservation or a saved turn.
        queued_s = self.account.debt_s(self.now_s) + (len(ahead) + 2) * self._turn_size / RATE
        # Overtaking can use its savings, one request beyond them, and its share of the time.
        wait_s = (queued_s + SHARE * BURST_S + SMALL_S) / (1 - SHARE)
        ticket = self.account.join(size, is_unary=is_unary)
        self.waiting[ticket] = self.now_s + wait_s + STEP_S
        if is_unary:
            self._unary.add(ticket)

    def owe(self, size: int) -> None:
        self.account.owe(size, self.now_s)
        self.owed += size

    def withdraw(self, ticket: Ticket) -> None:
        self.account.withdraw(ticket, self.now_s)
        del self.waiting[ticket]

    def step(self) -> None:
        self.now_s += STEP_S
        for ticket in self.account.serve(self.now_s):
            order = self._queue(ticket in self._unary)
            self._count(ticket.size, order[: order.index(ticket)])
            del self.waiting[ticket]
        assert self.now_s <= min(self.waiting.values(), default=self.now_s), "a waiter starves"

    def _queue(self, is_unary: bool) -> list[Ticket]:
        return [each for each in self.waiting if (each in self._unary) == is_unary]

    def _count(self, size: int, overtaken: list[Ticket]) -> None:
        assert all(0 < size <= SMALL and not 0 < each.size <= SMALL for each in overtaken)
        self.passed += size
        assert (
            self.passed <= RATE * (self.now_s + BURST_S + SHARE * BURST_S) + LARGE + SMALL + self._turn_size
        )


@pytest.mark.parametrize("seed", range(40))
def test_any_schedule_keeps_the_rate_and_the_order_and_serves_everyone(seed: int) -> None:
    random = Random(seed)
    unary = random.choice([0, 0, 0.1, 0.9])
    schedule = Schedule(has_unary=unary > 0)
    small, large, owing, leaving = (random.choice([0, 0.01, 0.1, 1]) for _ in range(4))
    for _ in range(STEPS):
        if len(schedule.waiting) < 20:
            if random.random() < small:
                schedule.request(random.randint(0, SMALL), is_unary=random.random() < unary)
            if random.random() < large:
                schedule.request(random.randint(SMALL + 1, LARGE), is_unary=random.random() < unary)
        if random.random() < unary / 10:
            schedule.account.reserve()
        if random.random() < owing / 10:
            schedule.owe(random.randint(0, RATE))
        if schedule.waiting and random.random() < leaving / 10:
            schedule.withdraw(random.choice(list(schedule.waiting)))
        schedule.step()
    for ticket in list(schedule.waiting):
        schedule.withdraw(ticket)
    paid_s = schedule.now_s + schedule.account.debt_s(schedule.now_s) + BURST_S
    assert schedule.passed + schedule.owed <= RATE * paid_s + 1, "a request was not charged"


@pytest.mark.parametrize("size", [SMALL // 4, SMALL, RATE])
def test_a_flood_of_one_size_gets_the_whole_quota_and_no_more(size: int) -> None:
    schedule = Schedule()
    for _ in range(STEPS):
        while len(schedule.waiting) < 10:
            schedule.request(size)
        schedule.step()
    assert schedule.passed == pytest.approx(RATE * (schedule.now_s + BURST_S), abs=size + SMALL + 1)


def test_a_flood_of_small_requests_gets_its_share_beside_a_debt() -> None:
    schedule = Schedule()
    schedule.owe(1_000 * RATE)
    for _ in range(STEPS):
        while len(schedule.waiting) < 10:
            schedule.request(SMALL)
        schedule.step()
    assert schedule.passed == pytest.approx(SHARE * RATE * (schedule.now_s + BURST_S), abs=SMALL + 1)


def test_an_account_is_idle_once_it_has_saved_up_its_burst_again() -> None:
    account = QuotaAccount(RATE, has_share=True)
    account.owe(3 * RATE, 0.0)
    assert (account.is_idle(2.9), account.is_idle(3.0)) == (False, True)
    account.join(RATE)
    assert not account.is_idle(9.0)


def test_the_credit_is_what_can_be_owed_without_a_debt():
    account = QuotaAccount(RATE, has_share=True)
    assert account.credit(0.0) == RATE * BURST_S
    account.owe(RATE // 4, 0.0)
    assert account.credit(0.0) == RATE * BURST_S - RATE // 4
    account.owe(int(account.credit(0.0)), 0.0)
    assert (account.credit(0.0), account.debt_s(0.0), account.credit(0.5)) == (0, 0, RATE / 2)
    account.join(LARGE)
    assert account.credit(0.5) == 0
