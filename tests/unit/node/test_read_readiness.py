"""ReadReadiness on a scripted consensus and a virtual clock."""

from __future__ import annotations

import asyncio
import math
import selectors

import pytest

from quorumlog.node.reading.read_readiness import ReadReadiness
from quorumlog.raft.base.errors import NotConfirmed
from quorumlog.raft.base.supervisor import Supervisor


class VirtualLoop(asyncio.SelectorEventLoop):
    """Advances its clock instead of waiting."""

    def __init__(self):
        self.now_s = 0.0
        selector = selectors.DefaultSelector()
        selector.select = self._skip
        super().__init__(selector)

    def _skip(self, timeout):
        self.now_s += timeout
        return []

    def time(self):
        return self.now_s


class Follower:
    node_id, leader_id = "n2", "n1"
    awaits_disk, handover_count = False, 0
    supervisor = Supervisor(lambda alarm, problem: None)
    round_trip_s, apply_s = 0.001, 0.0

    async def read_index(self, timeout_s):
        delay_s = self.round_trip_s
        await asyncio.sleep(min(delay_s, timeout_s))
        if delay_s > timeout_s:
            raise NotConfirmed("no reply")
        return 1

    async def wait_applied(self, index, timeout_s):
        await asyncio.wait_for(asyncio.sleep(self.apply_s), timeout_s)


def run(scenario):
    """Run `scenario(node, readiness)` on a healthy node, and return how often the node became stale."""
    transitions = []

    async def main():
        node = Follower()
        readiness = ReadReadiness(node, 1.6)
        readiness.on_stale.append(lambda: transitions.append(1))
        readiness.start()
        assert readiness.why_unready
        await asyncio.sleep(1.1)
        assert not readiness.why_unready
        await scenario(node, readiness)
        readiness.stop()

    with asyncio.Runner(loop_factory=VirtualLoop) as runner:
        runner.run(main())
    return len(transitions)


@pytest.mark.parametrize("step", ["round_trip_s", "apply_s"])
def test_a_stuck_node_becomes_stale_after_the_limit_and_recovers(step):
    async def scenario(node, readiness):
        setattr(node, step, math.inf)
        await asyncio.sleep(1.5)
        assert not readiness.is_stale
        await asyncio.sleep(0.7)
        assert "lags behind the leader n1" in readiness.why_stale
        setattr(node, step, 0.001)
        await asyncio.sleep(2)
        assert not readiness.is_stale

    assert run(scenario) == 1


@pytest.mark.parametrize(("lag_s", "transitions"), [(0.5, 0), (0.8, 0), (1.2, 1), (3, 1)])
def test_a_steady_lag_does_not_make_a_node_flap(lag_s, transitions):
    async def scenario(node, readiness):
        node.apply_s = lag_s
        await asyncio.sleep(60)

    assert run(scenario) == transitions


def test_a_blocked_event_loop_does_not_make_a_node_stale():
    async def scenario(node, readiness):
        for _ in range(20):
            asyncio.get_running_loop().now_s += 5
            await asyncio.sleep(0.6)

    assert run(scenario) == 0


@pytest.mark.parametrize("sign", ["awaits_disk", "handover_count"])
def test_a_node_that_awaits_its_disk_or_has_handed_over_is_stale_at_once(sign):
    async def scenario(node, readiness):
        node.round_trip_s = math.inf
        setattr(node, sign, 1)
        await asyncio.sleep(0.3)

    assert run(scenario) == 1


def test_confirm_does_not_count_a_probe_that_began_before_it():
    async def scenario(node, readiness):
        node.round_trip_s = 0.1
        earlier = asyncio.create_task(readiness.confirm(5))
        await asyncio.sleep(0.05)
        node.round_trip_s = math.inf
        await readiness.confirm(5)
        assert earlier.done()
        assert readiness.is_stale

    run(scenario)
