"""Scripts of disk operations, which tests interrupt at every step."""

from __future__ import annotations

import random
from collections.abc import Callable

from tests.support.simulated_disk import PowerCut, SimulatedDisk
from tests.support.storage.model import Model

Script = Callable[[Model, SimulatedDisk], None]


def create(model: Model, disk: SimulatedDisk) -> None:
    """Nothing: opening is what the kill falls into."""


def roll(model: Model, disk: SimulatedDisk) -> None:
    for size in (100, 3000, 9000, 5000, 300):
        model.append(size)
    model.sync()
    model.append(4000, 8000, 100)
    model.append(9000, rolls=True)
    model.append(50)
    model.sync()


def roll_prepared(model: Model, disk: SimulatedDisk) -> None:
    model.append(9000)
    model.log.prepare_next()
    model.append(9000)
    model.append(9000)
    model.log.prepare_next()
    model.sync()
    model.append(9000)


def seal(model: Model, disk: SimulatedDisk) -> None:
    for _ in range(3):
        model.append(9000)
        model.append(300)
    model.seal()
    model.append(9000)
    model.append(9000)
    model.sync()
    model.seal()


def truncate(model: Model, disk: SimulatedDisk) -> None:
    model.append(1000, 5000, 300)
    model.sync()
    model.append(2000, 100)
    model.truncate(5)
    model.append(400, term=2)
    model.sync()
    model.truncate(3)
    model.append(9000, 30, term=3)
    model.sync()


def truncate_segments(model: Model, disk: SimulatedDisk) -> None:
    for _ in range(4):
        model.append(9000)
        model.append(4000)
    model.sync()
    model.append(200)
    model.truncate(4)
    model.append(9000, term=2)
    model.append(9000, term=2)
    model.sync()
    model.truncate(model.log.bases[-1])
    model.append(100, term=3, rolls=False)
    model.sync()
    model.append(9000, term=4, rolls=True)
    model.truncate(model.log.bases[-1])
    model.append(300, term=5, rolls=True)
    model.sync()


def retention(model: Model, disk: SimulatedDisk) -> None:
    for _ in range(5):
        model.append(9000)
        model.append(4000)
    model.sync()
    model.seal()
    model.drop(2)
    model.append(9000)
    model.append(9000)
    model.sync()
    model.seal()
    model.drop(1)


def install(model: Model, disk: SimulatedDisk) -> None:
    for _ in range(4):
        model.append(9000)
        model.append(4000)
    model.sync()
    model.seal()
    model.append(9000)
    # Segment 9, which is not committed here, gives way to another one of the same name.
    model.install(9, ordinal=7)
    model.append(9000, term=9, rolls=True)
    model.append(9000, term=9)
    model.sync()
    model.seal()
    model.install(30, ordinal=12, term=10)
    model.install(40, ordinal=13, term=10)
    model.append(100, term=10, rolls=True)
    model.sync()


def install_into_an_empty_log(model: Model, disk: SimulatedDisk) -> None:
    model.log.prepare_next()
    model.install(1000, ordinal=50)
    model.append(9000, term=9, rolls=True)
    model.append(9000, term=9)
    model.sync()
    model.seal()
    model.drop(1)


def close(model: Model, disk: SimulatedDisk) -> None:
    model.append(9000)
    model.append(9000)
    model.reopen(disk)
    model.append(500)
    model.sync()
    model.truncate(3)
    model.reopen(disk)
    model.append(9000)
    model.sync()
    model.reopen(disk)


SCRIPTS = [
    create,
    roll,
    roll_prepared,
    seal,
    truncate,
    truncate_segments,
    retention,
    install,
    install_into_an_empty_log,
    close,
]


def run(script: Script, kill_at: int | None, seed: int) -> tuple[Model | None, SimulatedDisk, bool]:
    """Run a script; return its model and disk, and whether it was killed."""
    disk = SimulatedDisk()
    rng = random.Random(seed)
    if kill_at is not None:
        disk.kill_at(kill_at, rng)
    model = None
    try:
        model = Model(disk)
        script(model, disk)
    except PowerCut:
        return model, disk, True
    return model, disk, False
