"""The check of the compacted topic notices each kind of mistake."""

from __future__ import annotations

import pytest

from tests.explore.chaos.compaction import differences

JOURNAL = dict(enumerate([(b"a", b"1"), (b"b", b"2"), (b"a", b"3"), (b"b", None)]))


@pytest.mark.parametrize("offsets", [(0, 1, 2, 3), (2, 3), (2,)])
def test_older_values_and_lone_tombstones_may_go(offsets: tuple[int, ...]) -> None:
    assert not list(differences({each: JOURNAL[each] for each in offsets}, JOURNAL))


@pytest.mark.parametrize("offsets", [(3,), (0, 3), (1, 2)], ids=["lost", "stale", "deleted and back"])
def test_a_wrong_last_value_is_found(offsets: tuple[int, ...]) -> None:
    assert list(differences({each: JOURNAL[each] for each in offsets}, JOURNAL))


def test_a_record_at_another_offset_is_found() -> None:
    assert list(differences({0: JOURNAL[2]}, JOURNAL)) == ["other records at [0]"]
