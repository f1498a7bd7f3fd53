"""Appends.apply_next_batch gives the results and the state of the general handler."""

from __future__ import annotations

import random
from collections import Counter

import pytest

from quorumlog.node.machine.appends import Appends
from quorumlog.node.machine.producer import producers
from quorumlog.node.machine.result import Appended
from tests.support.commands import append, create, delete, machine_on_log, open_producer


def commands(seed):
    """Yield mostly valid appends, with repeats, gaps, old epochs and unknown producers."""
    draw = random.Random(seed)
    yield create("a", 2)
    yield create("b", 2)
    epochs, sequences = {}, Counter()
    for number in range(400):
        if number == 300:
            yield delete(2)
        if len(epochs) < 3 or draw.random() < 0.03:
            result = yield open_producer(draw.choice([0, *epochs]))
            if isinstance(result, tuple):
                epochs[result[0].producer_id] = result[0].epoch
            continue
        producer_id = draw.choice([0, 99, *list(epochs)[-4:] * 5])
        epoch = max(0, epochs.get(producer_id, 0) + draw.choice([0] * 12 + [-1, 1]))
        topic_id, partition = draw.choice([1, 1, 2]), draw.choice([0] * 6 + [1] * 3 + [2])
        stream, values = (producer_id, epoch, topic_id, partition), [b"%d" % number] * draw.choice([1, 1, 3])
        sequence = max(0, sequences[stream] + draw.choice([0] * 8 + [-1, -3, 1]))
        result = yield append(topic_id, values, partition=partition, producer=(producer_id, epoch, sequence))
        if isinstance(result, tuple) and not result[0].duplicate:
            sequences[stream] += len(values)


@pytest.mark.slow
@pytest.mark.parametrize("seed", range(5))
def test_both_ways_agree_after_every_command(seed, tmp_path, monkeypatch):
    monkeypatch.setattr(producers, "MAX_PRODUCERS", 4)  # the order of use decides who is forgotten
    monkeypatch.setattr(producers, "MAX_SEQUENCE", 20)
    with machine_on_log(tmp_path / "fast") as fast, machine_on_log(tmp_path / "general") as general:
        monkeypatch.setattr(general.machine.parts[Appends], "apply_next_batch", lambda *_: None)
        appends, taken = fast.machine.parts[Appends], []
        perform = appends.apply_next_batch
        monkeypatch.setattr(
            appends, "apply_next_batch", lambda *given: taken.append(perform(*given)) or taken[-1]
        )
        script, result = commands(seed), None
        while command := _next(script, result):
            result = fast.one(command)
            assert result == general.one(command)
            assert fast.machine.snapshot() == general.machine.snapshot()
            assert fast.machine.take_changed() == general.machine.take_changed()
        assert fast.read(1, 0, 0, 1000) == general.read(1, 0, 0, 1000)
        assert sum(isinstance(each, Appended) for each in taken) > 50


def _next(script, result):
    try:
        return script.send(result)
    except StopIteration:
        return None
