"""A broken invariant is noticed by the method that broke it, under tests only."""

from __future__ import annotations

import subprocess
import sys

import pytest

from quorumlog.proto.invariants import checked, enforce


@checked
class Account:
    """A sum and its parts.

    - `balance` is the sum of `entries`.
    """

    def __init__(self, balance: int = 0) -> None:
        self.balance = balance
        self.entries = [0]

    def _check(self) -> None:
        assert self.balance == sum(self.entries), "the balance is not the sum of the entries"

    def pay_in(self, amount: int) -> int:
        self.entries.append(amount)
        self.balance += amount
        return self.balance

    def pay_in_twice(self, amount: int) -> None:
        self.entries.append(amount)  # not counted yet, while the next line runs
        self.pay_in(amount)
        self.balance += amount

    def lose(self, amount: int) -> None:
        self.balance -= amount

    def refuse(self) -> None:
        raise ValueError


enforce()


def test_a_method_that_breaks_an_invariant_fails() -> None:
    account = Account()
    assert account.pay_in(3) == 3
    with pytest.raises(AssertionError, match="not the sum"):
        account.lose(1)


def test_the_constructor_is_checked_too() -> None:
    with pytest.raises(AssertionError, match="not the sum"):
        Account(balance=1)


def test_an_invariant_may_be_broken_within_a_change() -> None:
    account = Account()
    account.pay_in_twice(2)
    assert account.balance == 4


def test_a_method_that_raises_keeps_its_error_and_later_ones_are_checked() -> None:
    account = Account()
    with pytest.raises(ValueError):  # noqa: PT011
        account.refuse()
    with pytest.raises(AssertionError, match="not the sum"):
        account.lose(1)


def test_a_process_that_does_not_ask_runs_the_methods_as_they_are_written() -> None:
    program = """
from quorumlog.proto.invariants import checked

class Plain:
    def _check(self): raise AssertionError
    def change(self): return 1

before = Plain.change
assert checked(Plain) is Plain and Plain.change is before and Plain().change() == 1
"""
    subprocess.run([sys.executable, "-c", program], check=True)
