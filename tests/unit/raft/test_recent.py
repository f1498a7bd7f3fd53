"""Recent frames are bounded by the memory that they take, and are dropped when no peer needs them."""

from __future__ import annotations

import subprocess
import sys

import pytest

from quorumlog.raft.base.proposal import Committed
from quorumlog.raft.config import RECENT_BYTES
from quorumlog.raft.log import REST_BYTES, RecentFrames, cost_of
from quorumlog.storage.format import KIND_COMMANDS
from quorumlog.storage.format.frame import Frame
from tests.explore.simulation.script import Cluster, Node

_FILL = """
import gc, os, sys
from quorumlog.raft.config import RECENT_BYTES
from quorumlog.raft.log import RecentFrames
from quorumlog.storage.format import KIND_COMMANDS
from quorumlog.storage.format.frame import Frame

def resident():
    with open("/proc/self/statm") as file:
        return int(file.read().split()[1]) * os.sysconf("SC_PAGE_SIZE")

parts, size = int(sys.argv[1]), int(sys.argv[2])
recent, index = RecentFrames(), 1
gc.collect()
before = resident()
cost = -1
while recent.cost > cost:  # until the oldest give way
    cost = recent.cost
    recent.add(Frame.build(index, 1, KIND_COMMANDS, [os.urandom(size) for _ in range(parts)], 0, index))
    index += 1
print((resident() - before) / recent.cost)
"""


def frame(index: int, size: int = 100) -> Frame:
    return Frame.build(index, 1, KIND_COMMANDS, [bytes(size)], 0, 0)


@pytest.mark.slow
@pytest.mark.parametrize(("parts", "size"), [(1, 1), (1, 100), (2, 10), (17, 10), (2, 2_000)])
def test_the_bound_is_what_the_process_pays(parts: int, size: int) -> None:
    """With real memory: 32 MiB of small frames took 200 MB."""
    arguments = [sys.executable, "-c", _FILL, str(parts), str(size)]
    ratio = float(subprocess.run(arguments, check=True, capture_output=True, timeout=120).stdout)
    assert 0.75 < ratio < 1.25, ratio


@pytest.mark.slow
def test_the_oldest_give_way() -> None:
    recent = RecentFrames()
    for index in range(1, 200_000):
        recent.add(frame(index))
        assert recent.cost <= RECENT_BYTES
    assert recent.at(199_999) is not None
    assert recent.at(1) is None
    assert len(recent) * cost_of(frame(1)) == recent.cost > RECENT_BYTES - cost_of(frame(1))


def test_one_frame_stays_however_much_it_costs() -> None:
    recent = RecentFrames()
    recent.add(frame(1))
    recent.add(Frame.build(2, 1, KIND_COMMANDS, [b""] * 700_000, 0, 0))
    assert recent.cost > RECENT_BYTES
    assert [recent.at(1), len(recent)] == [None, 1]


def test_what_is_released_goes_down_to_a_rest() -> None:
    recent = RecentFrames()
    for index in range(1, 20_001):
        recent.add(frame(index))
    recent.release(100)
    assert recent.at(100) is None
    assert recent.at(101) is not None
    recent.release(20_000)
    assert REST_BYTES - cost_of(frame(1)) <= recent.cost <= REST_BYTES
    assert recent.at(20_000) is not None


def test_truncated_frames_are_gone_and_paid_for_no_more() -> None:
    recent = RecentFrames()
    for index in range(5, 11):
        recent.add(frame(index))
    recent.truncate_from(8)
    assert [each.index for each in recent.starting_at(5)] == [5, 6, 7]
    assert recent.cost == 3 * cost_of(frame(1))
    recent.truncate_from(1)
    assert recent.cost == len(recent) == 0
    recent.release(100)


def write(cluster: Cluster, count: int) -> None:
    for _ in range(count):
        outcomes = cluster.propose(cluster.await_leader(), 30_000)
        cluster.run_until(lambda: bool(outcomes))  # noqa: B023
        assert isinstance(outcomes[0], Committed), outcomes


def cost(node: Node) -> int:
    assert node.replica is not None
    return node.replica.raft_log._recent.cost


def test_memory_shrinks_again_on_every_node_when_all_have_all() -> None:
    cluster = Cluster(3, seed=1)
    cluster.start()
    write(cluster, 60)
    cluster.run_until(lambda: all(cost(node) <= REST_BYTES for node in cluster.nodes.values()))
    assert all(cost(node) > REST_BYTES // 2 for node in cluster.nodes.values())


@pytest.mark.slow
def test_what_a_peer_in_step_lacks_is_kept_and_what_one_away_lacks_is_not() -> None:
    cluster = Cluster(3, seed=1)
    cluster.start()
    leader = cluster.await_leader()
    slow = next(node for node in cluster.nodes.values() if node is not leader)
    write(cluster, 5)
    cluster.intercept = lambda sender, _, message: sender == slow.name and message.HasField("append_reply")
    write(cluster, 60)
    assert cost(leader) > 60 * 30_000
    cluster.intercept = None
    slow.kill()
    cluster.run_until(lambda: cost(leader) <= REST_BYTES)
    slow.start()
    assert slow.replica is not None
    assert leader.replica is not None
    last = leader.replica.log.last_index
    cluster.run_until(lambda: slow.replica is not None and slow.replica.raft_log.applied_index >= last)
