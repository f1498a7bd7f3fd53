"""A view's file changes after it was verified: the kernel has read a page again, from a bad disk."""

from __future__ import annotations

from array import array
from collections.abc import Callable
from functools import partial

import pytest

from quorumlog.proto.batch import encode_values
from quorumlog.storage.errors import Corrupt
from quorumlog.storage.format import OFFSET_INDEX_ROW, OFFSET_INDEX_WITH_HOLES
from quorumlog.storage.format.offset_index import BatchRow, PartitionIndex, encode_offset_index
from quorumlog.storage.mapped_index import MappedIndex

ROWS = 7


def questions_to(offset_index: MappedIndex) -> list[Callable[[], object]]:
    return [
        lambda: list(offset_index.ends()),
        partial(offset_index.next_offset, 1, 0),
        *(partial(offset_index.rows, 1, 0, offset, 1 << 20, 2) for offset in range(ROWS)),
        *(partial(offset_index.row_at_time, 1, 0, 100 + number) for number in range(ROWS + 1)),
    ]


@pytest.mark.slow
@pytest.mark.parametrize("flags", [0, OFFSET_INDEX_WITH_HOLES], ids=["segment", "archive"])
def test_each_answer_is_right_or_reported_as_corruption(flags: int, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr("quorumlog.storage.mapped_index._BLOCK_ROWS", 2)
    monkeypatch.setattr("quorumlog.storage.mapped_index._BLOCK_BYTES", 2 * OFFSET_INDEX_ROW.size)
    header, _ = encode_values([b"value"], 1)
    rows = b"".join(
        OFFSET_INDEX_ROW.pack(*BatchRow.of(header, 1 + n, n, 100 + n, 10 * n)) for n in range(ROWS)
    )
    tables = PartitionIndex(0, bytearray(rows), None if flags else array("I", range(ROWS)))
    data = bytearray(encode_offset_index((1, 9), (100, 100 + ROWS), flags, [((1, 0), ROWS, tables)]))
    reported: list[Corrupt] = []
    questions = questions_to(MappedIndex(memoryview(data), "name", reported.append))
    answers = [ask() for ask in questions]
    for bit in range(8 * len(data)):
        data[bit // 8] ^= 1 << bit % 8
        for ask, answer in zip(questions, answers, strict=True):
            try:
                assert ask() == answer, bit
            except Corrupt:
                assert reported.pop()
        data[bit // 8] ^= 1 << bit % 8


def test_an_offset_without_a_batch_in_a_segment_is_corruption() -> None:
    header, _ = encode_values([b"value"], 1)
    rows = b"".join(OFFSET_INDEX_ROW.pack(*BatchRow.of(header, 1, offset, 100, 0)) for offset in (0, 2))
    tables = PartitionIndex(0, bytearray(rows), array("I", [0, 0, 1]))
    data = encode_offset_index((1, 9), (100, 100), 0, [((1, 0), 3, tables)])
    reported: list[Corrupt] = []
    offset_index = MappedIndex(memoryview(data), "name", reported.append)
    assert [row.base_offset for row in offset_index.rows(1, 0, 2, 1, 1)] == [2]
    with pytest.raises(Corrupt) as raised:
        offset_index.rows(1, 0, 1, 1, 1)
    assert reported == [raised.value]
