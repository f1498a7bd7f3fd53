"""The rules of the request budget. The tests never yield, so only their own ticks pass."""

import pytest

from quorumlog.node.requests.call_charges import CallCharges
from quorumlog.node.requests.request_budget import (
    IDLE_S,
    SMALL_BYTES,
    STALLED_S,
    STUCK_S,
    TICK_S,
    Awaiting,
    Charge,
    RequestBudget,
)
from quorumlog.proto.methods import Method
from quorumlog.proto.protocol import MIB


class Sender:
    peer = "a client"
    is_granted = is_aborted = False

    def on_granted(self):
        self.is_granted = True

    def abort(self):
        self.is_aborted = True


@pytest.fixture
def budget():
    return RequestBudget(21 * MIB)  # large requests of 10 MiB in total fit


def charges(budget, *mebibytes, awaiting=None):
    made = [budget.charge(each * MIB, Sender()) for each in mebibytes]
    for charge in made:
        charge.awaiting = awaiting
    return made


def wait(budget, seconds):
    for _ in range(round(seconds / TICK_S)):
        budget.large.tick()


async def test_requests_are_admitted_in_order_and_a_huge_one_alone(budget):
    first, huge, last = charges(budget, 1, 30, 1)
    assert budget.waiting_count == 2
    first.release()
    assert (huge.sender.is_granted, last.sender.is_granted) == (True, False)
    assert not budget.charge(SMALL_BYTES, Sender()).is_waiting
    huge.release()
    assert last.sender.is_granted


async def test_a_sender_that_leaves_the_queue_unblocks_the_next(budget):
    made = charges(budget, 6, 6, 1)
    made[1].release()
    assert made[2].sender.is_granted
    for charge in made * 2:
        charge.release()
    assert (budget.used_bytes, budget.waiting_count) == (0, 0)


async def test_only_a_sender_that_stalls_or_trickles_is_dropped(budget):
    made = stalled, trickling, steady, waiting = charges(budget, 3, 3, 3, 3, awaiting=Awaiting.REST)
    wait(budget, STALLED_S - TICK_S)
    trickling.note_progress(1)
    steady.note_progress(SMALL_BYTES)
    wait(budget, TICK_S)
    assert [each for each in made if each.sender.is_aborted] == [stalled, trickling]
    assert waiting.is_waiting


async def test_a_thousand_idle_streams_pass_in_a_few_rounds(budget):
    made = charges(budget, *[2] * 1000, awaiting=Awaiting.START)
    wait(budget, 7 * IDLE_S)
    assert budget.waiting_count == 0
    assert not any(each.sender.is_aborted for each in made)


async def test_a_group_member_holds_a_message_until_it_reads_the_next(budget):
    call = CallCharges(Method.JOIN_GROUP)
    call.held += charges(budget, 1, 2)
    call.before_read()
    call.before_write()
    assert budget.used_bytes // MIB == 3
    call.before_read()
    assert budget.used_bytes // MIB == 2


async def test_a_pool_that_admits_nothing_drops_its_largest_holder(budget):
    made = charges(budget, 3, 7, 8)
    wait(budget, STUCK_S - TICK_S)
    assert not made[1].sender.is_aborted
    wait(budget, TICK_S)
    assert [each.sender.is_aborted for each in made] == [False, True, False]


async def test_a_new_grpc_writer_passes_a_backlog_without_starving_it(budget):
    left = {number: Charge(budget.unsized, 4 * MIB, Sender()) for number in range(6)}
    order = []
    while left:
        order += [number for number, charge in left.items() if not charge.is_waiting]
        left.pop(order[-1]).release()
    assert order == [0, 1, 5, 2, 4, 3]
