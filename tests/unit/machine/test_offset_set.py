"""OffsetSet and the scattered jobs of Settled agree with plain sets."""

import random

import pytest

from quorumlog.node.machine.group import settled as settled_module
from quorumlog.node.machine.group.offset_set import NO_END, OffsetSet
from quorumlog.node.machine.group.settled import Settled
from quorumlog.proto import entry_pb2
from tests.support.seeds import seed_for

# Around the borders of chunks, and far beyond.
OFFSETS = [base + each for base in (0, 2**16 - 6, 2**17 - 6, 2**50) for each in range(12)]


@pytest.mark.parametrize("number", range(10))
def test_it_is_a_sorted_set(number):
    draw, own, plain = random.Random(seed_for(f"offset set {number}")), OffsetSet(), set()
    for _ in range(300):
        offset, (first, end) = draw.choice(OFFSETS), sorted(draw.sample(OFFSETS, 2))
        within = sorted(each for each in plain if first <= each < end)
        assert (list(own.between(first, end)), own.count(first, end)) == (within, len(within))
        assert own.first_from(offset) == min((each for each in plain if each >= offset), default=NO_END)
        assert own.end_of_run(offset) == next(
            each for each in range(offset, offset + 99) if each not in plain
        )
        assert own.start_of_run(offset) == next(x for x in range(offset, -1, -1) if x - 1 not in plain)
        match draw.choices(["add", "discard", "cut", "update", "store"], [12, 3, 1, 1, 1])[0]:
            case "add":
                own.add(offset)
                plain.add(offset)
            case "discard":
                assert own.discard(offset) == (offset in plain)
                plain.discard(offset)
            case "cut":
                assert list(own.cut(first, end)) == within
                plain -= set(within)
            case "update":
                own.update(OffsetSet(more := draw.sample(OFFSETS, 9)))
                plain |= set(more)
            case "store":
                own = OffsetSet.of(own.to_state() or entry_pb2.OffsetSet())
        assert (list(own), len(own), offset in own) == (sorted(plain), len(plain), offset in plain)


def test_a_snapshot_has_two_bytes_for_an_offset():
    assert OffsetSet(range(0, 300_000, 3)).to_state().ByteSize() < 2.01 * 100_000


@pytest.mark.parametrize("number", range(20))
def test_passed_jobs_count_as_done(number, monkeypatch):
    monkeypatch.setattr(settled_module, "FEW_RUNS", 2)
    draw, settled, committed, done = random.Random(seed_for(f"passed {number}")), Settled(), 0, set()
    while unfinished := sorted(set(range(60)) - done):
        offset = draw.choice(unfinished)
        if draw.random() < 0.6:
            committed = settled.pass_over(committed, [offset])
            done.add(offset)
        else:
            end = min(60, offset + draw.choice([1, 1, 4]))
            committed = settled.complete(committed, [(offset, end)])
            done.update(range(offset, end))
        settled = Settled.of(settled.to_state(committed), committed)
        assert {each for each in range(60) if not settled.is_open(each, committed)} == done
        assert committed == min(set(range(61)) - done)
        assert committed + settled.done_count == len(done)
    assert not settled
