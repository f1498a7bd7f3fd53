"""OffsetIndexSet: from an offset to rows, in memory and from a file, over one segment and over many."""

from __future__ import annotations

import pytest
from hypothesis import given, settings
from hypothesis import strategies as st

from quorumlog.proto.batch import encode_values
from quorumlog.storage.archive.archive import no_archive
from quorumlog.storage.errors import Corrupt, UnknownVersion
from quorumlog.storage.format.offset_index import ActiveOffsetIndex, BatchRow
from quorumlog.storage.mapped_index import MappedIndex
from quorumlog.storage.offset_index_set import OPEN_OFFSET_INDEXES, OffsetIndexSet


def row(base_offset: int, span: int = 1, *, time: int = 0, size: int = 100, index: int = 1) -> BatchRow:
    return BatchRow(index, base_offset, time, 1, 2, 3, 4, size, 5, span, span, 6, 7, 1, 0)


def offset_index_with(
    spans: list[int], *, base: int = 1, first: int = 0, time: int = 10
) -> ActiveOffsetIndex:
    offset_index = ActiveOffsetIndex(base)
    offset_index.ensure(1, 0, first)
    for number, span in enumerate(spans):
        offset_index.add(1, 0, row(first, span, time=time + number, index=base + number))
        first += span
    return offset_index


def both(offset_index: ActiveOffsetIndex) -> list[ActiveOffsetIndex | MappedIndex]:
    return [offset_index, MappedIndex(memoryview(offset_index.to_bytes(1000)), "view")]


@given(st.lists(st.integers(1, 9), max_size=20), st.integers(0, 1000), st.integers(1, 500), st.integers(1, 5))
@pytest.mark.slow
def test_every_offset_is_found_with_what_follows_it(
    spans: list[int], first: int, max_bytes: int, max_rows: int
) -> None:
    active = offset_index_with(spans, first=first)
    offsets, expected = first, []
    for span in spans:
        expected.append(row(offsets, span))
        offsets += span
    for offset_index in both(active):
        assert offset_index.first_offset(1, 0) == first
        assert offset_index.next_offset(1, 0) == offsets
        for offset in range(first, offsets):
            rows = offset_index.rows(1, 0, offset, max_bytes, max_rows)
            number = next(n for n, each in enumerate(expected) if offset < each.next_offset)
            count = max(1, min(max_rows, max_bytes // 100))
            assert [each.base_offset for each in rows] == [
                each.base_offset for each in expected[number : number + count]
            ]
        assert offset_index.rows(1, 0, offsets, 100, 1) == []
        assert offset_index.rows(1, 0, first - 1, 100, 1) == []


def test_all_partitions_that_exist_are_in_the_file_ascending() -> None:
    active = ActiveOffsetIndex(5)
    for topic, partition, offset in ((9, 1, 4), (2, 7, 0), (9, 0, 8)):
        active.ensure(topic, partition, offset)
    active.ensure(9, 0, 100)  # known already
    active.add(9, 0, row(8, 3, time=20))
    sealed = MappedIndex(memoryview(active.to_bytes(9)), "view")
    assert list(sealed.partitions()) == [((2, 7), 0), ((9, 0), 11), ((9, 1), 4)]
    assert dict(active.partitions()) == dict(sealed.partitions())
    assert (sealed.base, sealed.next_base) == (5, 9)
    assert (sealed.first_append_time_ms, sealed.last_append_time_ms) == (20, 20)
    for offset_index in (active, sealed):
        assert offset_index.first_offset(9, 1) == offset_index.next_offset(9, 1) == 4
        assert offset_index.rows(9, 1, 4, 1, 1) == []
        assert offset_index.row_at_time(9, 1, 0) is None
        for unknown in ((1, 0), (9, 2), (10, 0)):
            assert offset_index.first_offset(*unknown) is None
            assert offset_index.next_offset(*unknown) is None
            assert offset_index.rows(*unknown, 0, 1, 1) == []
            assert offset_index.row_at_time(*unknown, 0) is None


def test_a_row_holds_the_whole_header_of_a_batch() -> None:
    header, _ = encode_values([b"a", b"b"], 77)
    header.producer_id, header.producer_epoch, header.sequence = 2**60, 3, 2**32 - 1
    assert BatchRow.of(header, 9, 4, 99, 5000).header() == header
    assert BatchRow.of(header, 9, 4, 99, 5000).next_offset == 6


def test_a_deleted_topic_leaves_no_trace() -> None:
    offset_index = offset_index_with([1, 1])
    offset_index.ensure(2, 0)
    offset_index.remove_topic(1)
    assert dict(offset_index.partitions()) == {(2, 0): 0}
    assert offset_index.rows(1, 0, 0, 1, 1) == []


def test_what_does_not_continue_its_partition_is_a_bug() -> None:
    offset_index = offset_index_with([2])
    with pytest.raises(AssertionError, match="must start at offset 2"):
        offset_index.add(1, 0, row(3, time=99))
    with pytest.raises(AssertionError):
        offset_index.add(1, 0, row(2, time=1))


def test_the_first_batch_at_a_time_or_later_is_found() -> None:
    for offset_index in both(offset_index_with([1] * 7, time=10)):
        found = [offset_index.row_at_time(1, 0, time) for time in (0, 10, 13, 16, 17)]
        assert [each and each.base_offset for each in found] == [0, 0, 3, 6, None]


def test_every_flipped_bit_of_a_file_is_noticed() -> None:
    good = offset_index_with([2, 1]).to_bytes(3)
    for position in range(len(good)):
        for bit in range(8):
            bad = bytearray(good)
            bad[position] ^= 1 << bit
            with pytest.raises(Corrupt):
                MappedIndex(memoryview(bad), "view").rows(1, 0, 0, 1, 1)


def test_a_newer_version_is_refused(monkeypatch: pytest.MonkeyPatch) -> None:
    with monkeypatch.context() as context:
        context.setattr("quorumlog.storage.format.offset_index.VERSION", 2)
        data = offset_index_with([1]).to_bytes(2)
    with pytest.raises(UnknownVersion, match="expected 1, got 2"):
        MappedIndex(memoryview(data), "view")


class Source:
    """Sealed views in memory: a OffsetIndexSource."""

    def __init__(self, offset_indexes: list[ActiveOffsetIndex]) -> None:
        self.files = {
            offset_index.base: offset_index.to_bytes(following.base)
            for offset_index, following in zip(
                offset_indexes, [*offset_indexes[1:], ActiveOffsetIndex(10**6)], strict=True
            )
        }
        self.bases = tuple(self.files)
        self.opened = 0
        self.archive = no_archive()

    def open_offset_index(self, base: int) -> MappedIndex:
        self.opened += 1
        return MappedIndex(memoryview(self.files[base]), f"{base}.view")


def segments(counts: list[int], time: int = 100) -> list[ActiveOffsetIndex]:
    """One view for each count of batches of two records; append times rise by one a batch."""
    offset_indexes, first, base = [], 0, 1
    for count in counts:
        offset_indexes.append(offset_index_with([2] * count, base=base, first=first, time=time))
        first += 2 * count
        time += count
        base += count + 1
    return offset_indexes


def offset_indexes_of(counts: list[int], in_memory: int) -> OffsetIndexSet:
    made = segments(counts)
    offset_indexes = OffsetIndexSet(Source(made))
    for offset_index in made[len(made) - in_memory :]:
        offset_indexes.begin(offset_index)
    return offset_indexes


@settings(max_examples=60)
@given(
    st.lists(st.integers(0, 4), min_size=1, max_size=8),
    st.integers(1, 8),
    st.integers(1, 900),
    st.integers(1, 9),
)
def test_segments_are_read_as_one(counts: list[int], in_memory: int, max_bytes: int, max_rows: int) -> None:
    offset_indexes = offset_indexes_of(counts, min(in_memory, len(counts)))
    total = sum(counts)
    assert offset_indexes.next_offset(1, 0) == 2 * total
    for offset in range(2 * total):
        located = offset_indexes.rows(1, 0, offset, max_bytes, max_rows)
        number = offset // 2
        expected = max(1, min(max_rows, max_bytes // 100, total - number))
        assert [each.base_offset for _, each in located] == [2 * (number + n) for n in range(expected)]
        assert [base for base, _ in located] == [_segment_of(counts, number + n) for n in range(expected)]
        ended = offset_indexes.rows(1, 0, offset, max_bytes, max_rows, offset + 1)
        assert ended == located[:1]
    assert offset_indexes.rows(1, 0, 2 * total, 100, 1) == []
    assert offset_indexes.sizes(1, 0, 0) == (100 * total, 0)
    for time in range(98, 102 + total):
        number = max(0, time - 100)
        found = (2 * number, 100 + number) if number < total else None
        assert offset_indexes.offset_at_time(1, 0, time) == found


def _segment_of(counts: list[int], number: int) -> int:
    base = 1
    for count in counts:
        if number < count:
            return base
        number -= count
        base += count + 1
    raise AssertionError


def test_a_partition_that_began_later_is_found_where_it_is() -> None:
    made = segments([3, 3, 3, 3])
    made[2].ensure(5, 0)
    made[2].add(5, 0, row(0, 4, time=made[2].last_append_time_ms))
    made[3].ensure(5, 0, 4)
    source = Source(made)
    offset_indexes = OffsetIndexSet(source)
    offset_indexes.begin(made[3])
    assert [base for base, _ in offset_indexes.rows(5, 0, 2, 10, 10)] == [9]
    assert offset_indexes.offset_at_time(5, 0, 0) == (0, 108)
    assert offset_indexes.offset_at_time(5, 0, 109) is None
    assert offset_indexes.rows(6, 0, 0, 10, 10) == []
    assert offset_indexes.next_offset(6, 0) is None


def test_what_was_dropped_is_not_found() -> None:
    made = segments([2, 2, 2])
    source = Source(made[1:])
    offset_indexes = OffsetIndexSet(source)
    offset_indexes.begin(made[2])
    assert offset_indexes.rows(1, 0, 3, 10, 10) == []
    assert offset_indexes.rows(1, 0, 4, 10, 1)[0][1].base_offset == 4


def test_offset_indexes_stay_in_memory_until_they_are_sealed_and_a_new_start_forgets_them() -> None:
    made = segments([1, 1, 1, 1])
    source = Source(made)
    offset_indexes = OffsetIndexSet(source)
    for offset_index in made[1:]:
        offset_indexes.begin(offset_index)
    assert offset_indexes.active is made[3]
    offset_indexes.rows(1, 0, 2, 10, 1)
    assert source.opened == 0
    with pytest.raises(AssertionError, match="before older ones"):
        offset_indexes.sealed(5)
    with pytest.raises(AssertionError, match="active"):
        offset_indexes.sealed(7)
    offset_indexes.sealed(3)
    assert offset_indexes.rows(1, 0, 2, 10, 1)[0][0] == 3
    offset_indexes.begin(made[1])
    assert offset_indexes.active is made[1]


def test_a_bounded_number_of_files_is_kept_open() -> None:
    made = segments([1] * (OPEN_OFFSET_INDEXES + 10))
    source = Source(made)
    offset_indexes = OffsetIndexSet(source)
    offset_indexes.begin(made[-1])
    for offset in range(0, 2 * len(made), 2):
        offset_indexes.rows(1, 0, offset, 10, 1)
    assert len(offset_indexes._open) == OPEN_OFFSET_INDEXES
    offset_indexes.forget_before(made[-3].base)
    assert list(offset_indexes._open) == [made[-3].base, made[-2].base]


def test_body_bytes_are_counted_by_partition() -> None:
    for offset_index in both(offset_index_with([1, 2, 3])):
        assert (offset_index.body_bytes(1, 0), offset_index.body_bytes(1, 1)) == (300, 0)
