"""What several tests of the state machine begin with."""

from __future__ import annotations

from collections.abc import Iterator
from pathlib import Path

import pytest

from quorumlog.node.machine.feature_level import NEWEST_LEVEL
from tests.support.commands import MachineOnLog, append, create, machine_on_log
from tests.support.machine.operations import TOPIC


@pytest.fixture
def level() -> int:
    """A test of how older entries are replayed overrides this with a parameter."""
    return NEWEST_LEVEL


@pytest.fixture
def node(tmp_path: Path, level: int) -> Iterator[MachineOnLog]:
    """A log with a topic of two partitions, and six records in each."""
    with machine_on_log(tmp_path / "log", segment_entries=4) as made:
        made.entry(create("users", 2), level=level)
        for number in range(12):
            made.one(append(TOPIC, [b"%d" % number], partition=number % 2))
        yield made
