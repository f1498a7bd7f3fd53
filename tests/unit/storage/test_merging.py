"""Merging small batches changes nothing but the layout of the archive."""

from __future__ import annotations

import random
from dataclasses import replace
from typing import Any

import pytest

from quorumlog.proto.batch import (
    ENCODING_COLUMNS,
    ENCODING_KAFKA,
    ENCODING_MERGED,
    BadBatch,
    Parts,
    Record,
    check_batch_header,
    encode_batch,
)
from quorumlog.proto.checksum import key_id_of
from quorumlog.storage.archive.merging import MERGED_BYTES, Merger
from quorumlog.storage.archive.request import RewriteResult
from quorumlog.storage.archive.rewrite_check import RewriteMismatch
from quorumlog.storage.archive.source import OpenFiles, TopicSource
from quorumlog.storage.catalogue.batch_file import Batch
from quorumlog.storage.format.offset_index import BatchRow
from tests.support.storage.archive import KEY, KEYS, TOPIC, Shelf, contents, random_record


def stored(shelf: Shelf, rewritten: RewriteResult, partition: int = 0) -> list[Batch]:
    source = TopicSource(OpenFiles(shelf.directory, shelf.directory), rewritten.files, (), KEYS)
    return list(source.batches(TOPIC, partition, 0))


@pytest.mark.slow
@pytest.mark.parametrize("seed", range(12))
def test_any_series_of_rewrites_gives_the_same_records_with_and_without_merging(seed: int) -> None:
    dice = random.Random(seed)
    sizes = [1] * 20 + [2, 3, 5, 20]
    written = [[[random_record(dice) for _ in range(dice.choice(sizes))] for _ in range(80)] for _ in "ab"]
    shelves = Shelf(), Shelf()
    requests = [replace(shelf.write(written), merges=shelf is shelves[1]) for shelf in shelves]
    for step in range(6):
        change: dict[str, Any] = {
            "extents": tuple((first + dice.randrange(8), end) for first, end in requests[0].extents),
            "newest_only": step > 0 and dice.random() < 0.7,
            "tombstones_before": dice.randrange(150),
            "young_after_ms": dice.choice([0, 1_000 + dice.randrange(150), 1_000 + 20 * step]),
            "redacted": tuple({(dice.randrange(2), dice.randrange(100)) for _ in range(dice.randrange(4))}),
            "rewinds": ((10_000, 1_000 + dice.randrange(50, 400)),),
            "keys": KEYS.to_text(),
            "key_id": dice.choice([0, key_id_of(KEY)]),
        }
        seen = []
        for number, shelf in enumerate(shelves):
            result = shelf.rewrite(replace(requests[number], **change), 2_000)
            requests[number] = replace(requests[number], **change, files=result.files)
            batches = [stored(shelf, result, partition) for partition in (0, 1)]
            assert step or any(row.encoding == ENCODING_MERGED for row, _ in batches[0]) == bool(number)
            counts = result.records, result.tombstones, result.deletes_gone
            seen.append((counts, result.young_from, result.young_since_ms, list(map(contents, batches))))
        assert seen[0] == seen[1]


@pytest.mark.parametrize("size", [100, 1_000])
def test_single_records_take_little_more_than_their_payload(size: int) -> None:
    dice, shelf = random.Random(1), Shelf()
    request = shelf.write([[[Record(dice.randbytes(size), timestamp_ms=each % 7)] for each in range(1_000)]])
    result = shelf.rewrite(replace(request, merges=True), 1 << 30)
    assert sum(result.sizes) < 1.15 * size * 1_000
    for row, _ in stored(shelf, result):
        assert row.body_size < 1.1 * MERGED_BYTES
        assert row.last_timestamp_ms == 6
    offset_index = OpenFiles(shelf.directory, shelf.directory).open((result.files[0], "data")).offset_index
    assert (offset_index.first_append_time_ms, offset_index.last_append_time_ms) == (1_000, 1_999)


def single(offset: int, timestamp_ms: int = 0) -> Batch:
    header, body = encode_batch([Record(b"value", timestamp_ms=timestamp_ms)])
    return BatchRow.of(header, 10 + offset, offset, 1_000 + offset, 0), body


@pytest.mark.parametrize(
    "odd",
    [
        pytest.param((single(2)[0]._replace(encoding=ENCODING_KAFKA), single(2)[1]), id="kafka"),
        pytest.param((single(2)[0], b"\xff" * 7), id="undecodable"),
        pytest.param(single(2, -(2**63)), id="extreme timestamp"),
    ],
)
def test_a_batch_that_cannot_be_merged_is_copied(odd: Batch) -> None:
    merger = Merger()
    result = [each for batch in (single(0), single(1), odd, single(3)) for each in merger.add(*batch)]
    assert result[0][0].encoding == ENCODING_MERGED
    assert [*result[1:], *merger.flush()] == [odd, single(3)]
    with pytest.raises(BadBatch, match=f"encoding: expected {ENCODING_COLUMNS}"):  # from a producer
        check_batch_header(result[0][0].header(), result[0][1])


@pytest.mark.parametrize("column", Parts._fields)
def test_the_comparison_notices_a_wrong_part(column: str, monkeypatch: pytest.MonkeyPatch) -> None:
    write = Parts.write

    def wrong(parts: Parts, message: Any) -> None:
        first, second, third = getattr(parts, column)
        write(parts._replace(**{column: [first, second + 1, third]}), message)

    monkeypatch.setattr(Parts, "write", wrong)
    shelf = Shelf()
    with pytest.raises(RewriteMismatch):
        shelf.rewrite(replace(shelf.write([[[Record(b"value")]] * 3]), merges=True))


@pytest.mark.parametrize("extent", [(0, 13), (5, 13), (5, 20)])
def test_a_lost_object_is_refilled_from_a_merged_batch_that_crosses_its_ends(
    extent: tuple[int, int], monkeypatch: pytest.MonkeyPatch
) -> None:
    shelf = Shelf()
    request = replace(shelf.write([[[Record(b"%d" % number)] for number in range(20)]]), merges=True)
    backup = shelf.rewrite(request, 2_000)
    expected = contents(stored(shelf, backup))[slice(*extent)]
    file = OpenFiles(shelf.directory, shelf.directory).open((backup.files[0], "data"))
    with monkeypatch.context() as patch:
        opened = OpenFiles._opened
        patch.setattr(OpenFiles, "_opened", lambda *given: file if given[2] == "object" else opened(*given))
        refilled = shelf.rewrite(replace(request, files=(), objects=("backup",), extents=(extent,)), 2_000)
    assert contents(stored(shelf, refilled)) == expected
