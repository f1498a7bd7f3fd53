"""One node is sick in each scenario, while clients keep working."""

from __future__ import annotations

from pathlib import Path

import pytest

from tests.support.seeds import seed_for
from tests.support.waiting import UNIT_S
from tests.system.sick_nodes.scenario import SCENARIOS, failures, run

SEED = seed_for("sick nodes")


@pytest.mark.sample(5)
@pytest.mark.parametrize("scenario", SCENARIOS)
def test_a_sick_node_neither_stalls_nor_misleads_a_client(scenario: str, tmp_path: Path) -> None:
    if failed := failures(run(scenario, tmp_path, SEED, pause_s_max=30 * UNIT_S)):
        pytest.fail("\n".join([*failed, f"logs in {tmp_path}"]), pytrace=False)
