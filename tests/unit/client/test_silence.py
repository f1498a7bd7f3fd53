"""The silence detector, without a network or a clock."""

import pytest

from quorumlog.client.connection.silence import SilenceDetector, Stake, State


def first_times(stake):
    """When a node that sends nothing enters each state."""
    detector, now_s, times = SilenceDetector(), 0.0, {}
    while detector.state is not State.DEAD:
        interval_s = detector.interval_s(stake)
        now_s += interval_s
        detector.look(stake, interval_s, has_heard=False)
        times.setdefault(detector.state.name, now_s)
    return times


def test_the_states_of_a_node_that_sends_nothing():
    assert first_times(Stake.DIRECT_WRITE) == {"PINGED": 0.125, "SUSPECT": 0.25, "SILENT": 1, "DEAD": 4.5}
    assert first_times(Stake.IDLE) == {"PINGED": 7.5, "SILENT": 8, "DEAD": 12}
    for stake in (Stake.PINNED, Stake.READ, Stake.WRITE):
        assert first_times(stake) == {"PINGED": 0.5, "SILENT": 1, "DEAD": 5}


@pytest.mark.parametrize("stake", [each for each in Stake if each is not Stake.DIRECT_RECORDS])
def test_a_node_that_answers_only_pings_keeps_its_requests_and_gets_few_pings(stake):
    detector, now_s, pings, is_pinged = SilenceDetector(), 0.0, 0, False
    while now_s < 60:
        interval_s = detector.interval_s(stake)
        now_s += interval_s
        is_pinged = detector.look(stake, interval_s, has_heard=is_pinged)
        pings += is_pinged
        assert not detector.may_leave(stake, is_leader=False)
    assert 0 < pings <= {Stake.IDLE: 8, Stake.DIRECT_WRITE: 120}.get(stake, 60)


@pytest.mark.parametrize(
    ("state", "is_leader", "leaving"),
    [
        (State.PINGED, False, set()),
        (State.SUSPECT, True, set()),
        (State.SUSPECT, False, {Stake.DIRECT_WRITE, Stake.DIRECT_RECORDS}),
        (State.SILENT, True, {Stake.READ}),
        (State.SILENT, False, set(Stake) - {Stake.PINNED}),
    ],
)
def test_which_requests_leave(state, is_leader, leaving):
    detector = SilenceDetector()
    detector.state = state
    assert {each for each in Stake if detector.may_leave(each, is_leader=is_leader)} == leaving


def test_overdue_records_leave_a_responsive_node_only_if_it_is_deposed():
    detector, stake = SilenceDetector(), Stake.DIRECT_RECORDS
    leaves = []
    for _ in range(3):
        detector.look(stake, detector.interval_s(stake), has_heard=True)
        leaves.append(detector.may_leave(stake, is_leader=False))
    assert leaves == [False, False, True]
    assert not detector.may_leave(stake, is_leader=True)
    assert not detector.may_leave(Stake.DIRECT_WRITE, is_leader=False)  # such as a transfer of leadership
    detector.acknowledged()
    assert not detector.may_leave(stake, is_leader=False)
