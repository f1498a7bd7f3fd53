"""One node is sick in each scenario, while clients keep working."""

from __future__ import annotations

from pathlib import Path

import pytest

from tests.support.programs import found
from tests.support.seeds import seed_for
from tests.support.waiting import UNIT_S
from tests.system.sick_nodes.scenario import SCENARIOS, failures, run

SEED = seed_for("sick nodes")
# To a client, a sick node is stale, silent or gone. The campaign runs the other faults in these set-ups, too.
CASES = [("direct", scenario) for scenario in SCENARIOS] + [
    (setup, scenario)
    for scenario in (
        "cut-off-leader",
        "cut-off-follower",
        "frozen-leader",
        "frozen-follower",
        "removed-leader",
    )
    for setup in ("balancer", "forked", "login")
]
QUICK = "direct", "frozen-leader"


def with_cost(case):
    return pytest.param(*case, marks=pytest.mark.quick if case == QUICK else pytest.mark.sample(10))


@pytest.mark.parametrize(("setup", "scenario"), list(map(with_cost, CASES)))
def test_a_sick_node_neither_stalls_nor_misleads_a_client(setup: str, scenario: str, tmp_path: Path) -> None:
    if setup == "balancer":
        found("haproxy")
    if failed := failures(run(setup, scenario, tmp_path, SEED, pause_s_max=30 * UNIT_S)):
        pytest.fail("\n".join([*failed, f"logs in {tmp_path}"]), pytrace=False)
