"""The rules of the request budget. The tests never yield, so only their own ticks pass."""

import pytest

from quorumlog.node.requests.call_charges import CallCharges
from quorumlog.node.requests.request_budget import (
    IDLE_S,
    SMALL_BYTES,
    STALLED_S,
    STUCK_S,
    TICK_S,
    TRIAL_S,
    Awaiting,
    Charge,
    Lane,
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


def charges(budget, *mebibytes, awaiting=None, is_forwarded=False):
    made = [budget.charge(each * MIB, Sender(), is_forwarded=is_forwarded) for each in mebibytes]
    for charge in made:
        charge.awaiting = awaiting
    return made


def wait(budget, seconds):
    for _ in range(round(seconds / TICK_S)):
        budget.large.tick()


def trickle(budget, uploads, seconds):
    """Send just enough not to stall."""
    for _ in range(round(seconds / TICK_S)):
        for charge in uploads:
            if not charge.is_waiting:
                charge.note_progress(SMALL_BYTES // 8)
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


@pytest.mark.parametrize(("is_forwarded", "rounds"), [(False, 7), (True, 9)])
async def test_a_thousand_idle_streams_pass_in_a_few_rounds(budget, is_forwarded, rounds):
    if is_forwarded:
        charges(budget, 10)
    made = charges(budget, *[2] * 1000, awaiting=Awaiting.START, is_forwarded=is_forwarded)
    wait(budget, rounds * IDLE_S)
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


async def test_forwarded_requests_get_a_quarter_of_a_full_pool_in_their_order(budget):
    _, client = charges(budget, 10, 1)
    forwarded = charges(budget, 2, 2, 2, 1, is_forwarded=True)
    assert [each.is_waiting for each in forwarded] == [False, False, True, True]
    forwarded[0].release()
    assert [each.sender.is_granted for each in (*forwarded[2:], client)] == [True, False, False]


async def test_beyond_their_quarter_forwarded_requests_wait_in_order_with_clients(budget):
    first, _ = charges(budget, 5, 5, is_forwarded=True)
    (client,) = charges(budget, 5)
    (forwarded,) = charges(budget, 5, is_forwarded=True)
    first.release()
    assert (client.is_waiting, forwarded.is_waiting) == (False, True)


async def test_forwarded_requests_do_not_starve_a_request_above_the_limit(budget):
    first, huge = charges(budget, 1, 30)
    charges(budget, 1, is_forwarded=True)
    first.release()
    assert huge.sender.is_granted


async def test_the_guarantee_for_forwarded_requests_is_no_overdraft(budget):
    made = charges(budget, 20) + charges(budget, 20, is_forwarded=True)
    for charge in made:
        charge.correct(20 * MIB, budget.large)
        assert not charge.overdraws(budget.limit_bytes)


async def test_a_forwarded_request_that_never_ends_loses_the_guaranteed_memory(budget):
    charges(budget, 10)
    stuck, _ = charges(budget, 3, 3, is_forwarded=True)
    wait(budget, STUCK_S - TICK_S)
    assert not stuck.sender.is_aborted
    wait(budget, TICK_S)
    assert stuck.sender.is_aborted


async def test_slow_uploads_keep_half_of_a_pool_and_the_rest_resume_in_order(budget):
    uploads = charges(budget, *[2] * 5, awaiting=Awaiting.REST)
    (fast,) = charges(budget, 1)
    trickle(budget, uploads, TRIAL_S - TICK_S)
    assert fast.is_waiting
    trickle(budget, uploads, TICK_S)
    assert fast.sender.is_granted
    assert [each.is_waiting for each in uploads] == [False, False, True, True, True]
    uploads[0].release()
    assert [each.sender.is_granted for each in uploads[2:]] == [True, False, False]
    fast.release()
    trickle(budget, uploads[1:], 2 * STUCK_S)
    assert not any(each.sender.is_aborted for each in uploads)


async def test_a_request_above_the_limit_does_not_wait_for_slow_uploads(budget):
    uploads = charges(budget, 4, 4, awaiting=Awaiting.REST)
    uploads[1].note_progress(SMALL_BYTES * 8)
    (huge,) = charges(budget, 30)
    trickle(budget, uploads, 2 * TRIAL_S)
    assert huge.sender.is_granted


async def test_an_upload_that_keeps_pace_or_only_pauses_is_not_slow(budget):
    steady, paused = charges(budget, 5, 5, awaiting=Awaiting.REST)
    charges(budget, 1)
    paused.note_progress(SMALL_BYTES)
    for _ in range(round(2 * TRIAL_S / TICK_S)):
        steady.note_progress(MIB // 2)
        wait(budget, TICK_S)
    assert (steady.lane, paused.lane) == (None, None)


async def test_a_parked_request_that_its_last_read_completes_does_not_wait(budget):
    uploads = _, parked = charges(budget, 5, 5, awaiting=Awaiting.REST)
    charges(budget, 1)
    trickle(budget, uploads, TRIAL_S)
    assert parked.is_waiting
    parked.note_progress(5 * MIB)
    assert (parked.is_waiting, budget.used_bytes // MIB) == (False, 11)


async def test_a_slow_upload_is_dropped_only_if_it_cannot_be_parked_and_blocks_the_pool(budget):
    uploads = []
    for _ in range(3):
        uploads += charges(budget, 5, awaiting=Awaiting.REST)
        uploads[-1].note_progress(3 * MIB)
        (huge,) = charges(budget, 30)
        trickle(budget, uploads, STUCK_S - TICK_S)
        if not huge.is_waiting:
            huge.release()
    assert [each.lane for each in uploads] == [Lane.SLOW, Lane.PARKED, None]
    assert not any(each.sender.is_aborted for each in uploads)
    trickle(budget, uploads, TICK_S)
    assert [each.sender.is_aborted for each in uploads] == [False, False, True]


async def test_a_slow_request_that_has_arrived_and_never_ends_loses_the_slow_lane(budget):
    uploads = arrived, _ = charges(budget, 5, 5, awaiting=Awaiting.REST)
    charges(budget, 1)
    trickle(budget, uploads, TRIAL_S)
    arrived.awaiting = None
    wait(budget, STUCK_S)
    assert [each.sender.is_aborted for each in uploads] == [True, False]


async def test_hundreds_of_uploads_on_one_slow_link_all_finish_and_none_is_dropped():
    budget = RequestBudget(32 * MIB, call_later=lambda *_: None)
    uploads = charges(budget, *[1] * 200, awaiting=Awaiting.REST)
    left = dict.fromkeys(uploads, MIB)
    while left:
        reading = [each for each in left if not each.is_waiting]
        assert reading
        for charge in reading:
            part = 25_000 // len(reading)  # 100 KB/s in all
            charge.note_progress(part)
            left[charge] -= part
            if left[charge] <= 0:
                del left[charge]
                charge.release()
        if budget.waiting_count:
            budget.large.tick()
    assert not any(each.sender.is_aborted for each in uploads)


async def test_slow_uploads_that_stall_lose_the_slow_lane(budget):
    uploads = charges(budget, *[2] * 5, awaiting=Awaiting.REST)
    charges(budget, 1)
    trickle(budget, uploads, TRIAL_S)
    wait(budget, 2 * STALLED_S)
    assert [each.sender.is_aborted for each in uploads] == [True, True, False, False, False]
