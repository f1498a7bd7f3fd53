"""A kill between any two steps, with and without loss of power: the log opens with what it promised."""

from __future__ import annotations

import errno
import random
from contextlib import suppress

import pytest

from quorumlog.storage.errors import NoSpace
from tests.support.simulated_disk import PowerCut, SimulatedDisk
from tests.support.storage.crashes import (
    SCRIPTS,
    Script,
    run,
)
from tests.support.storage.model import Model, contents, fill, open_log, same


@pytest.mark.parametrize("script", SCRIPTS, ids=lambda script: script.__name__)
def test_a_script_that_is_not_killed_leaves_what_its_model_says(script: Script) -> None:
    model, _, killed = run(script, None, 0)
    assert model is not None
    assert not killed
    model.check()


@pytest.mark.parametrize("seed", [None, 1, 2])
@pytest.mark.parametrize("script", SCRIPTS, ids=lambda script: script.__name__)
@pytest.mark.slow
def test_a_kill_at_every_step_recovers(script: Script, seed: int | None) -> None:
    """At every call of the file system.

    Seed None: only the process is killed. Otherwise the power goes, and the seed decides which bytes go.
    """
    step = 0
    killed = True
    while killed:
        step += 1
        model, disk, killed = run(script, step, seed or 0)
        history = disk.history[-8:]
        rng = random.Random(f"{script.__name__} {seed} {step}")
        if seed is not None and rng.random() < 0.5:
            disk.write_back(rng)
        after = disk.after_kill() if seed is None else disk.after_power_loss(rng)
        try:
            (model or _unborn()).check_recovered(after)
        except BaseException:
            print(f"script {script.__name__}, seed {seed}, killed at step {step}: {history}")
            raise
    assert step > 5


@pytest.mark.parametrize("script", SCRIPTS, ids=lambda script: script.__name__)
@pytest.mark.slow
def test_a_power_loss_right_after_the_start_that_follows_a_kill_recovers(script: Script) -> None:
    """A killed process leaves names that are in no directory on disk yet: a start must not build on them."""
    step, killed = 0, True
    while killed:
        step += 1
        for seed in range(3):
            model, disk, killed = run(script, step, step)
            if model is None:
                continue
            started = disk.after_kill()
            log = open_log(started)
            assert not log.recovery.quarantined
            again = open_log(started.after_power_loss(random.Random(seed)))
            assert not again.recovery.quarantined
            assert again.last_index == log.last_index, "it was durable when the log had been opened"
    assert step > 3


def _unborn() -> Model:
    """A model of a log that was killed while it was made."""
    return Model(SimulatedDisk())


@pytest.mark.slow
@pytest.mark.parametrize("seed", range(40))
def test_random_work_with_crashes_never_loses_synced_entries(seed: int) -> None:
    rng = random.Random(seed)
    print("seed", seed)
    disk = SimulatedDisk()
    model = Model(disk)
    for _ in range(6):
        disk.kill_at(rng.randint(1, 120), rng)
        with suppress(PowerCut):
            work(model, disk, rng)
        if rng.random() < 0.3:
            disk = disk.after_kill()
        else:
            disk.write_back(rng)
            disk = disk.after_power_loss(rng)
        log = open_log(disk, model.options)
        assert not log.recovery.quarantined, log.recovery
        assert log.first_index in model.firsts
        assert model.floor <= log.last_index <= len(model.maybe)
        assert same(contents(log)) == same(model.maybe[log.first_index - 1 : log.last_index])
        base, _ = log.load_snapshot()
        model.log = log
        model.maybe = model.maybe[: log.last_index]
        model.floor = log.last_index
        model.firsts = {log.first_index}
        model.sealed_up_to = base


def work(model: Model, disk: SimulatedDisk, rng: random.Random) -> None:
    """Do what a log does, at random, until the process is killed."""
    term = model.log.last_term
    while True:
        choice = rng.random()
        if choice < 0.5:
            model.append(*(rng.choice([0, 10, 3000, 9000]) for _ in range(rng.randint(1, 4))), term=term)
        elif choice < 0.7:
            model.sync()
        elif choice < 0.8:
            # Sealed entries are committed, and an empty log has nothing to take back.
            lowest = model.first_open
            if lowest <= model.log.last_index:
                model.truncate(rng.randint(max(lowest, model.log.last_index - 9), model.log.last_index))
                term += 1
        elif choice < 0.88:
            model.seal()
        elif choice < 0.94:
            droppable = [n for n, base in enumerate(model.log.bases) if n and base <= model.sealed_up_to]
            if droppable:
                model.drop(rng.choice(droppable))
        elif choice < 0.97:
            model.log.prepare_next()
        else:
            disk.write_back(rng)


@pytest.mark.slow
@pytest.mark.parametrize("seed", range(200))
def test_any_combination_of_lost_pages_leaves_synced_entries(seed: int) -> None:
    """Bad frames with good ones behind them included: that is what a power loss looks like."""
    rng = random.Random(seed)
    print("seed", seed)
    disk = SimulatedDisk()
    model = Model(disk)
    model.append(*(rng.randrange(1500) for _ in range(rng.randint(1, 4))))
    model.sync()
    model.append(*(rng.randrange(5000) for _ in range(rng.randint(1, 12))), rolls=False)
    if rng.random() < 0.5:
        pending = model.log.begin_sync()
        pending.segment.watermark.record()  # the slot is written; the power goes before fdatasync
    model.check_recovered(disk.after_power_loss(rng))


def test_what_a_failed_append_left_never_comes_back() -> None:
    """NoSpace says 'surely not appended': neither a kill nor a power loss may show it after all."""
    for seed in range(30):
        rng = random.Random(seed)
        disk = SimulatedDisk()
        model = Model(disk)
        model.append(100)
        model.sync()
        disk.short_writes = rng
        disk.fail("pwritev", errno.ENOSPC, after=rng.randint(1, 3))
        with pytest.raises(NoSpace):
            fill(model.log, 3, 4000)
        disk.short_writes = None
        model.maybe = contents(model.log)
        model.check_recovered(disk.after_power_loss(rng) if seed % 2 else disk.after_kill())
