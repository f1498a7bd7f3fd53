"""Every node logs leader changes, and warns at a bounded rate while it has no leader."""

from __future__ import annotations

import logging

import pytest

from quorumlog.raft.maintenance import leader_watch
from tests.explore.simulation.script import Cluster
from tests.support.raft.leadership import up


def logged(caplog: pytest.LogCaptureFixture, level: int) -> list[str]:
    return [text for *source, text in caplog.record_tuples if source == [leader_watch.__name__, level]]


@pytest.mark.slow
def test_a_follower_logs_the_new_leader_and_warns_until_there_is_one(
    caplog: pytest.LogCaptureFixture,
) -> None:
    cluster = Cluster(3, seed=1)
    cluster.start()
    first = cluster.await_leader()
    cluster.run(1.0)
    caplog.set_level(logging.INFO, leader_watch.__name__)
    first.kill()
    second = cluster.await_leader()
    cluster.run(6.0)
    assert logged(caplog, logging.INFO)[-1] == f"term {up(second).engine.term}: {second.name} is the leader"
    assert not logged(caplog, logging.WARNING)

    second.kill()
    cluster.run(40.0)
    first.start()
    cluster.run(40.0)
    missing = ", ".join(sorted((first.name, second.name)))
    assert logged(caplog, logging.WARNING) == [
        f"no leader for {seconds} s: an election needs 2 of 3 voters; not connected to {missing}"
        for seconds in (5, 35)
    ]


@pytest.mark.parametrize("count", [1, 3])
def test_a_staggered_start_logs_no_warning(caplog: pytest.LogCaptureFixture, count: int) -> None:
    cluster = Cluster(count, seed=1)
    for node in cluster.nodes.values():
        node.start()
        cluster.run(10.0)
    cluster.run(25.0)
    assert not logged(caplog, logging.WARNING)
