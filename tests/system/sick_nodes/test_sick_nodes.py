"""CI runs a seeded sample of three scenarios; `make test-all` and `make sick-nodes` run all."""

from __future__ import annotations

import os
import random
from pathlib import Path

import pytest

from tests.support.waiting import UNIT_S
from tests.system.sick_nodes.scenario import SCENARIOS, failures, run

SEED = int(os.environ.get("QUORUMLOG_SICK_NODES_SEED", "1"))


@pytest.mark.sample(5)
@pytest.mark.parametrize("scenario", random.Random(SEED).sample(SCENARIOS, len(SCENARIOS)))
def test_a_sick_node_neither_stalls_nor_misleads_a_client(scenario: str, tmp_path: Path) -> None:
    if failed := failures(run(scenario, tmp_path, SEED, pause_s_max=30 * UNIT_S)):
        repeat = f"make sick-nodes SEED={SEED} ONLY={scenario}"
        pytest.fail("\n".join([*failed, f"logs in {tmp_path}; to repeat: {repeat}"]), pytrace=False)
