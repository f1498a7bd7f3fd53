"""A log of three segments, for tests that corrupt its files."""

from __future__ import annotations

from pathlib import Path

from quorumlog.storage.format.frame import Frame
from tests.support.simulated_disk import SimulatedDisk
from tests.support.storage.model import GROUP, Model

LOG = GROUP / "log"


def path(base: int, suffix: str) -> Path:
    return LOG / f"{base:020}.{suffix}"


def three_segments() -> tuple[SimulatedDisk, list[Frame]]:
    """Two sealed segments of two entries and an active one, all synced and under the watermark."""
    disk = SimulatedDisk()
    model = Model(disk)
    for _ in range(3):
        model.append(5, rolls=True)
        model.append(9, rolls=False)
    model.sync()
    model.sync()
    model.seal()
    assert model.log.bases == (1, 3, 5)
    return disk.copy(), model.maybe
