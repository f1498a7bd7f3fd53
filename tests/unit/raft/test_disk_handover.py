"""A leader with a full or slow disk transfers leadership, unless the other disks are no better."""

from __future__ import annotations

import errno

import pytest

from quorumlog.raft.base.errors import NoSpace
from quorumlog.raft.base.proposal import Committed
from quorumlog.raft.maintenance.disk_handover import FREEING_S
from tests.explore.simulation.script import Cluster, Node
from tests.support.raft.disks import fill, take_spares, writes
from tests.support.raft.leadership import term, up
from tests.support.raft.repair import grown


@pytest.fixture
def cluster() -> Cluster:
    return grown(segments=2)


def followers(cluster: Cluster) -> list[Node]:
    return [node for node in cluster.nodes.values() if node is not cluster.leader]


def load(cluster: Cluster, seconds: float, size: int = 100, interval_s: float = 0.1) -> None:
    for _ in range(round(seconds / interval_s)):
        if cluster.leader is not None:
            cluster.propose(cluster.leader, size)
        cluster.run(interval_s)


def write_until_refused(cluster: Cluster) -> None:
    """Stop early if the leader has noticed its full disk by itself."""
    leader = cluster.leader
    while cluster.leader is leader and not any(isinstance(outcome, NoSpace) for outcome in cluster.outcomes):
        load(cluster, 0.05, 3000, 0.05)


class TestFullDisk:
    @pytest.mark.parametrize("can_save_term", [True, False])
    def test_the_leader_hands_over(self, cluster: Cluster, *, can_save_term: bool) -> None:
        old, before = cluster.await_leader(), term(cluster)
        (fill if can_save_term else take_spares)(old)
        write_until_refused(cluster)
        cluster.run(0.4)
        assert not up(old).engine.is_leader
        assert writes(cluster)
        load(cluster, 5, 3000)
        assert term(cluster) == before + 1
        if can_save_term:
            assert up(old).engine.leader_id == cluster.await_leader().name
        cluster.check()

    @pytest.mark.parametrize("is_store_slow", [False, True])
    @pytest.mark.slow
    def test_the_leader_waits_a_bounded_time_for_its_cleaner(self, cluster, is_store_slow) -> None:
        old = cluster.await_leader()
        up(old).disk_handover.set_freeing_space(True)
        load(cluster, FREEING_S, 3000)  # the time counts only once the disk is full
        fill(old)
        write_until_refused(cluster)
        load(cluster, FREEING_S - 1, 3000)
        assert cluster.leader is old
        if not is_store_slow:
            up(old).disk_handover.set_freeing_space(False)
        load(cluster, 3, 3000)
        assert cluster.leader not in (None, old)

    def test_small_writes_that_still_fit_do_not_hide_it(self, cluster: Cluster) -> None:
        old = cluster.await_leader()
        fill(old)
        load(cluster, 0.001, 300_000, 0.001)
        load(cluster, 0.001, 100, 0.001)
        assert "DISK_FULL" in up(old).alarms.raised
        cluster.run_until(lambda: cluster.leader not in (None, old), 3.0)

    @pytest.mark.parametrize("full_followers", [1, 2])
    def test_the_leader_stays_without_a_majority_with_space(
        self, cluster: Cluster, full_followers: int
    ) -> None:
        before = term(cluster)
        fill(cluster.await_leader())
        for node in followers(cluster)[:full_followers]:
            node.disk.capacity = node.disk.used() + (2 << 20)  # no write has failed there yet
        write_until_refused(cluster)
        load(cluster, 10, 3000)
        assert term(cluster) == before

    def test_the_successor_has_space(self) -> None:
        cluster = grown(nodes=5, segments=2)
        full, before = [cluster.await_leader(), followers(cluster)[0]], term(cluster)
        for node in full:
            fill(node)
        load(cluster, 5, 3000)
        assert cluster.await_leader() not in full
        assert term(cluster) == before + 1

    def test_a_failed_transfer_is_retried_with_another_voter(self, cluster: Cluster) -> None:
        old, targets = cluster.await_leader(), []

        def is_lost(sender, receiver, message) -> bool:
            if message.HasField("timeout_now"):
                targets.append(receiver)
            return message.HasField("timeout_now") and receiver == targets[0]

        cluster.intercept = is_lost
        fill(old)
        write_until_refused(cluster)
        cluster.run_until(lambda: cluster.leader not in (None, old), 10.0)

    def test_quotas_on_all_nodes_cause_a_bounded_number_of_transfers(self, cluster: Cluster) -> None:
        before = term(cluster)
        for node in cluster.nodes.values():
            node.disk.fail("allocate", errno.EDQUOT, name=".log", times=10**6)
        load(cluster, 9, 300_000)
        assert 0 < term(cluster) - before <= 3


class TestSlowDisk:
    @pytest.mark.parametrize(("sync_s", "within_s"), [(0.1, 4.5), (0.5, 2.5), (2.0, 3.0)])
    def test_the_leader_hands_over(self, cluster: Cluster, sync_s: float, within_s: float) -> None:
        old, before = cluster.await_leader(), term(cluster)
        old.disk_delay = (sync_s, sync_s)
        load(cluster, within_s)
        assert cluster.leader not in (None, old)
        load(cluster, 5)
        assert term(cluster) == before + 1
        assert up(old).engine.leader_id == cluster.await_leader().name
        cluster.check()

    def test_callers_get_their_outcome_before_the_term_is_saved(self, cluster: Cluster) -> None:
        old, before = cluster.await_leader(), term(cluster)
        old.disk_delay = (2.0, 2.0)
        load(cluster, 3.5)
        assert up(old).context.hard_state.saved_term == before
        assert up(old).engine.leader_id == cluster.await_leader().name != old.name
        assert up(old).proposer.proposals.deadline() == float("inf")
        assert up(old).disk_handover.count == 1  # so it redirects its readers at once

    @pytest.mark.slow
    @pytest.mark.parametrize("sync_s", [(0.5, 0.5), (0.01, 1.0)])
    def test_the_leader_stays_if_all_disks_are_slow(
        self, cluster: Cluster, sync_s: tuple[float, float]
    ) -> None:
        before = term(cluster)
        for node in cluster.nodes.values():
            node.disk_delay = sync_s
        load(cluster, 60, interval_s=0.3)
        assert term(cluster) == before

    def test_the_leader_stays_if_every_majority_has_a_slow_disk(self, cluster: Cluster) -> None:
        before = term(cluster)
        cluster.await_leader().disk_delay = followers(cluster)[0].disk_delay = (0.5, 0.5)
        load(cluster, 10)
        assert term(cluster) == before

    def test_occasional_long_fsyncs_are_tolerated(self, cluster: Cluster) -> None:
        leader = cluster.await_leader()
        for _ in range(4):
            leader.disk_delay = (3.0, 3.0)
            load(cluster, 0.1)
            leader.disk_delay = None
            load(cluster, 4)
            assert cluster.leader is leader

    @pytest.mark.slow
    def test_transfers_back_off_if_leading_slows_any_disk(self, cluster: Cluster) -> None:
        terms = []
        for _ in range(120):
            for node in cluster.nodes.values():
                node.disk_delay = (0.5, 0.5) if node is cluster.leader else None
            load(cluster, 1, interval_s=0.5)
            terms.append(term(cluster))
        assert 0 < terms[-1] - terms[0] <= 9  # each node then pauses for 10, 40 and 160 s


class TestElections:
    @pytest.mark.slow
    @pytest.mark.parametrize("seed", range(4))
    @pytest.mark.parametrize("fault", ["full", "slow"])
    def test_a_healthy_voter_wins(self, fault: str, seed: int) -> None:
        cluster = grown(seed, segments=2)
        sick = cluster.await_leader()
        if fault == "full":
            sick = followers(cluster)[0]
            cluster.run_until(lambda: up(sick).context.hard_state.is_prepared)
            fill(sick)
        else:
            sick.disk_delay = (0.5, 0.5)
            load(cluster, 6)
        cluster.run(3.0)
        cluster.await_leader().kill()
        assert cluster.await_leader() is not sick

    def test_one_spare_file_is_enough_for_a_term_and_a_vote(self, cluster: Cluster) -> None:
        sick, healthy = followers(cluster)
        cluster.run_until(lambda: up(sick).context.hard_state.is_prepared)
        sick.disk.unlink(up(sick).context.hard_state._ready.pop())
        fill(sick)
        cluster.await_leader().kill()
        assert cluster.await_leader() is healthy


@pytest.mark.parametrize("direction", ["inbound", "outbound"])
def test_a_leader_with_one_way_links_is_replaced(cluster: Cluster, direction: str) -> None:
    old = cluster.await_leader()
    for node in followers(cluster):
        cluster.blocked.add((node.name, old.name) if direction == "inbound" else (old.name, node.name))
    load(cluster, 2.5)
    outcomes = cluster.propose(cluster.await_leader())
    cluster.run(0.1)
    assert isinstance(outcomes[0], Committed)
