"""Guards on single keys: they never let a changed key through, and every node decides alike."""

from __future__ import annotations

import random
from collections import Counter
from pathlib import Path

import pytest

from quorumlog.node.machine.guard import recent_keys
from tests.support.commands import append, create, machine_on_log, open_producer, together
from tests.support.machine.operations import TOPIC, switch, unchanged, verdict, write


def test_only_the_key_itself_counts(tmp_path: Path) -> None:
    with machine_on_log(tmp_path) as node:
        for command in (create("users"), switch(on=True), open_producer(), write(7, 8, 9)):
            node.one(command)
        found = [verdict(node.one(unchanged(8, since))) for since in range(5)]
        assert found == ["changed", "changed", "held", "held", "stale"]
        guarded = together(unchanged(5, 0), write(5, producer=(1, 0, 0)))
        assert verdict(node.one(guarded)) == "held"
        assert verdict(node.one(guarded)) == "held", "a repeat is not refused by its own success"
        assert verdict(node.one(unchanged(5, 0))) == "changed"


def test_keys_beyond_the_bound_are_forgotten(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(recent_keys, "KEYS_MAX", 3)
    with machine_on_log(tmp_path) as node:
        for command in (create("users"), switch(on=True), write(1, 2, 3), write(4)):
            node.one(command)
        assert [verdict(node.one(unchanged(9, since))) for since in (2, 3)] == ["stale", "held"]


@pytest.mark.slow
def test_a_node_that_restarts_decides_alike_and_never_wrongly(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    """Segments end, the setting changes, the bound is reached, and some batches have no hashes."""
    monkeypatch.setattr(recent_keys, "KEYS_MAX", 5)
    draw, verdicts = random.Random(1), Counter[str]()
    keys: list[int] = []  # by offset
    with machine_on_log(tmp_path / "steady", segment_entries=17) as node:
        results = [node.one(create("users")), node.one(switch(on=True))]
        for _ in range(250):
            if draw.random() < 0.1:
                results.append(node.one(switch(on=draw.random() < 0.8)))
            key, since = draw.randrange(6), max(0, len(keys) - draw.randrange(5))
            batch = write(key) if draw.random() < 0.9 else append(TOPIC)
            results.append(node.one(together(unchanged(key, since), batch)))
            found = verdict(results[-1])
            verdicts[found] += 1
            assert since < len(keys) if found == "stale" else (found == "changed") == (key in keys[since:])
            if found == "held":
                keys.append(key)
    assert min(verdicts[each] for each in ("held", "changed", "stale")) > 10
    for first in range(0, len(results), 11):
        with machine_on_log(tmp_path / "restarting", segment_entries=17) as other:
            again = [other.take(frame)[0] for frame in node.frames[first : first + 11]]
            assert again == results[first : first + 11]
