"""A leader with slow links gives way, but not if all links, or only the disks, are slow."""

import itertools

import pytest

from tests.support.raft.disks import slow_down, started
from tests.support.raft.leadership import term, up
from tests.support.seeds import seed_for


def write_for(cluster, seconds):
    """Write as a client does that waits for each acknowledgement."""
    end = cluster.events.now + seconds
    while cluster.events.now < end:
        outcomes, until = cluster.propose(cluster.await_leader(), 50_000), cluster.events.now + 5
        cluster.run_until(lambda: outcomes or cluster.events.now > until, step_s=0.02)  # noqa: B023
        cluster.run(0.02 if cluster.network.lag or cluster.network.slow else 0.5)


def add_latency(cluster, names):
    for name in names:
        cluster.network.lag[name] = (0.15, 0.15) if len(names) == 1 else (0.075, 0.075)


def limit_bandwidth(cluster, names):
    for link in itertools.permutations(cluster.names, 2):
        if set(link) & set(names):
            cluster.network.slow[link] = 200_000


@pytest.mark.parametrize("count", [3, 5])
@pytest.mark.parametrize("fault", [add_latency, limit_bandwidth])
def test_a_leader_with_slow_links_hands_over(fault, count):
    cluster = started(count, seed_for(f"links {fault.__name__} {count}"))
    old, before = cluster.await_leader(), term(cluster)
    fault(cluster, [old.name])
    end = cluster.events.now + 4
    while cluster.leader is old and cluster.events.now < end:
        write_for(cluster, 0.01)
    assert cluster.await_leader() is not old
    assert term(cluster) == before + 1
    cluster.run_until(lambda: up(old).disk_handover.count == 1, 5.0)


@pytest.mark.parametrize(
    "fault", [add_latency, limit_bandwidth, lambda cluster, _: slow_down(cluster, (0.3, 0.3))]
)
@pytest.mark.slow
def test_the_leader_stays_if_all_nodes_are_alike(fault):
    cluster = started(seed=seed_for("links alike"))
    before = term(cluster)
    fault(cluster, cluster.names)
    write_for(cluster, 30)
    assert term(cluster) == before


@pytest.mark.slow
def test_the_leader_stays_if_only_a_follower_has_slow_links():
    cluster = started()
    before = term(cluster)
    add_latency(cluster, [next(name for name in cluster.names if name != cluster.await_leader().name)])
    write_for(cluster, 2)
    assert term(cluster) == before
