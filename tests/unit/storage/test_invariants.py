"""A planted bug breaks an invariant, and the method that breaks it fails."""

from __future__ import annotations

import pytest

from quorumlog.storage.format.offset_index import ActiveOffsetIndex
from quorumlog.storage.lifecycle.sealed_segments import SegmentSizes
from tests.support.simulated_disk import SimulatedDisk
from tests.support.storage.model import TOPIC, Model


def test_a_segment_whose_offsets_leave_a_gap_is_noticed(monkeypatch: pytest.MonkeyPatch) -> None:
    offset_indexes = Model(SimulatedDisk()).log.offset_indexes
    first = ActiveOffsetIndex(1)
    first.ensure(TOPIC, 0, 5)
    offset_indexes.begin(first)

    def following(offset_index: ActiveOffsetIndex, base: int) -> ActiveOffsetIndex:
        after = ActiveOffsetIndex(base)
        after.ensure(TOPIC, 0, 6)
        return after

    monkeypatch.setattr(ActiveOffsetIndex, "following", following)
    with pytest.raises(AssertionError, match="must begin at offset 5, not 6"):
        offset_indexes.begin(first.following(9))


def test_a_size_that_is_not_in_the_total_is_noticed() -> None:
    sizes = SegmentSizes({1: 100})
    sizes._sizes[5] = 50
    with pytest.raises(AssertionError, match="must equal the sum"):
        sizes.put(9, 10)
