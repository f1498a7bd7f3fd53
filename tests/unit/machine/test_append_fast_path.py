"""The fast paths of Appends give the results and the state of the general handler."""

from __future__ import annotations

import random
from collections import Counter

import pytest

from quorumlog.node.machine.appends import Appends
from quorumlog.node.machine.producer import producers
from quorumlog.node.machine.result import Appended
from quorumlog.proto.features import Feature
from tests.support.commands import (
    append,
    create,
    delete,
    expect_end,
    expect_topic,
    machine_on_log,
    open_producer,
    together,
    transaction,
)
from tests.support.machine.operations import switch
from tests.support.seeds import seed_for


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


def atomic_commands(seed):
    """Yield commands with several appends, some in transactions, and most of them valid."""
    draw = random.Random(seed)
    yield create("a", 4)
    yield create("b", 3)
    yield create("guarded")
    guarding = switch(on=True)
    guarding[0][0].configure_topic.topic_id = 3
    yield guarding
    epochs, sequences, numbers, last = {}, Counter(), Counter(), None
    for number in range(300):
        if number == 250:
            yield delete(2)
        if len(epochs) < 3 or draw.random() < 0.04:
            result = yield open_producer(draw.choice([0, *epochs]))
            if isinstance(result, tuple):
                epochs[result[0].producer_id] = result[0].epoch
            continue
        if last is not None and draw.random() < 0.05:
            yield last
            continue
        places = draw.sample([(1, 0), (1, 1), (1, 2), (1, 3), (2, 0), (2, 1), (2, 2)], draw.randint(1, 4))
        places += draw.choice([[]] * 20 + [[(1, 4)], [(3, 0)], places[:1]])
        owner, parts, streams = draw.choice([0, *list(epochs)[-3:] * 3]), [], []
        for topic_id, partition in places:
            producer_id = draw.choice([owner] * 30 + [0, 99, *list(epochs)[-2:]])
            epoch = max(0, epochs.get(producer_id, 0) + draw.choice([0] * 60 + [-1, 1]))
            stream, values = (
                (producer_id, epoch, topic_id, partition),
                [b"%d" % number] * draw.choice([1, 1, 3]),
            )
            sequence = max(0, sequences[stream] + draw.choice([0] * 40 + [-1, -3, 1]))
            parts.append(
                append(topic_id, values, partition=partition, producer=(producer_id, epoch, sequence))
            )
            streams.append((stream, len(values)))
        before, producer = [], (owner, epochs.get(owner, 0))
        if draw.random() < 0.2:
            before.append(expect_end(1, 0) if draw.random() < 0.3 else expect_topic(1))
        if is_transaction := owner and draw.random() < 0.4:
            before.append(transaction(numbers[producer] + draw.choice([1] * 9 + [0, 2]), producer=producer))
        result = yield (last := together(*before, *parts))
        if isinstance(result, tuple):
            numbers[producer] += bool(is_transaction) and not result[len(before) - 1].duplicate
            for (stream, count), appended in zip(streams, result[len(before) :], strict=True):
                sequences[stream] += 0 if appended.duplicate else count


@pytest.mark.slow
@pytest.mark.parametrize("seed", range(4))
def test_appends_in_bulk_give_the_same_results_state_and_files(seed, tmp_path, monkeypatch):
    monkeypatch.setattr(producers, "MAX_PRODUCERS", 4)
    monkeypatch.setattr(producers, "MAX_SEQUENCE", 25)
    monkeypatch.setattr(producers, "MAX_STREAMS_PER_PRODUCER", 6 + seed % 2 * 100)
    level = (2, max(each.level for each in Feature))[seed // 2 % 2]
    fast_log, general_log = (
        machine_on_log(tmp_path / name, segment_entries=100) for name in ("fast", "general")
    )
    with fast_log as fast, general_log as general:
        monkeypatch.setattr(general.machine.parts[Appends], "plan", lambda *_: None)
        appends, taken = fast.machine.parts[Appends], []
        apply = appends.apply_planned
        monkeypatch.setattr(appends, "apply_planned", lambda *given: taken.append(1) or apply(*given))
        script, result, in_transactions = atomic_commands(seed_for(f"bulk {seed}")), None, 0
        while command := _next(script, result):
            before = len(taken)
            entry = [command, append(1)] if command[1] else [command]  # a later body must be found, too
            results = fast.entry(*entry, level=level)
            assert results == general.entry(*entry, level=level)
            assert fast.machine.snapshot() == general.machine.snapshot()
            assert list(fast.machine.take_changed().items()) == list(general.machine.take_changed().items())
            in_transactions += len(taken) > before and any(
                each.HasField("transaction") for each in command[0]
            )
            result = results[0]
        assert len(taken) > 25
        assert in_transactions > 3
    files = [
        {each.name: each.read_bytes() for each in (tmp_path / name).rglob("*.view")}
        for name in ("fast", "general")
    ]
    assert len(files[0]) >= 2
    assert files[0] == files[1]
