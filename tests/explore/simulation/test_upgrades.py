"""Older and newer builds in one cluster. The older build is this one, with its feature level capped."""

from __future__ import annotations

import pytest

from quorumlog.node.machine.feature_level import NEWEST_LEVEL
from quorumlog.raft.base.errors import EXIT_TOO_OLD
from tests.explore.simulation.mixed_builds import OLDER_LEVEL
from tests.explore.simulation.run import TOPIC, Audit, Run
from tests.support.raft.play import Play


@pytest.mark.sample(3, reason="its cases are more seeds of one search")
@pytest.mark.parametrize(("seed", "nodes"), [(1, 3), (2, 3), (4, 5)])
def test_upgrade_rollback_and_upgrade_under_faults(seed: int, nodes: int) -> None:
    run = Run(seed, nodes, traced=True)
    run.rolls_back = True
    outcome = run.execute()
    assert outcome.violation is None
    assert outcome.acknowledged > 0
    assert sum("has the old build" in line for line in outcome.lines) == nodes
    assert {node.machine.feature_level for node in run.cluster.members()} == {NEWEST_LEVEL}


@pytest.mark.parametrize("in_state", [False, True])
def test_a_node_that_is_rolled_back_too_late_stays_out_until_it_is_upgraded(in_state: bool) -> None:
    play = Play()
    cluster = play.cluster
    play.send(50 if in_state else 1)
    node = next(each for each in cluster.members() if each is not play.leader)
    node.kill()
    node.newest_level = OLDER_LEVEL
    node.allowed_exits.add(EXIT_TOO_OLD)
    node.start()
    cluster.run(5.0)
    play.send(5)
    if in_state:
        assert node.exit_code == EXIT_TOO_OLD
    else:
        assert f"install a newer quorumlog on {node.name}" in play.leader.consensus.peers[node.name].refused
        node.kill()

    node.newest_level = NEWEST_LEVEL
    node.start()
    cluster.run_until(cluster.converged)
    Audit(cluster, TOPIC).check()
