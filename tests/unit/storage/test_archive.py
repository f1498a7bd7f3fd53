"""Archive files: what is archived, how it is found again, and what a comparison notices."""

from __future__ import annotations

import random
import tracemalloc
from collections.abc import Callable, Sequence
from dataclasses import replace
from pathlib import Path
from types import SimpleNamespace
from typing import Any, Final
from unittest.mock import patch

import pytest
from hypothesis import given, settings
from hypothesis import strategies as st

from quorumlog.proto.batch import Record, decode_batch, encode_batch
from quorumlog.proto.batch_pb2 import CODEC_ZSTD
from quorumlog.storage.archive import filtering, rewrite_check, writer
from quorumlog.storage.archive import source as archive_source
from quorumlog.storage.archive.archive import Archive, archive_file
from quorumlog.storage.archive.newest import NewestRecords
from quorumlog.storage.archive.request import (
    RewriteFailed,
    RewriteRequest,
    RewriteResult,
    outcome_from_json,
    outcome_to_json,
)
from quorumlog.storage.archive.rewrite import TopicRewriter, rewrite_all
from quorumlog.storage.archive.rewrite_check import RewriteMismatch
from quorumlog.storage.archive.source import OpenFiles, TopicSource
from quorumlog.storage.catalogue.archived_topic import ArchivedTopic
from quorumlog.storage.disk.files import DirectoryEntry
from quorumlog.storage.errors import Corrupt, NotReplicated
from quorumlog.storage.format.offset_index import ActiveOffsetIndex
from quorumlog.storage.lifecycle.quarantine import Quarantine
from quorumlog.storage.offset_index_set import OffsetIndexSet
from tests.support.simulated_disk import SimulatedDisk
from tests.support.storage.archive import MALFORMED, TOPIC, Batches, Shelf


def offsets(batches: Batches) -> dict[int, Record]:
    return dict(enumerate(record for records in batches for record in records))


def newest(records: dict[int, Record], tombstones_go_before: int = 0) -> dict[int, Record]:
    """Return what must be left. `tombstones_go_before`: offset."""
    last = {record.key: offset for offset, record in records.items()}
    return {
        offset: record
        for offset, record in records.items()
        if record.key is None
        or (last[record.key] == offset and (record.value is not None or offset >= tombstones_go_before))
    }


records = st.builds(
    Record,
    value=st.one_of(st.none(), st.binary(max_size=20)),
    key=st.one_of(st.none(), st.sampled_from([b"a", b"b", b"c", b""])),
    headers=st.sampled_from([(), (("h", b"1"),)]),
    timestamp_ms=st.integers(0, 5),
)
partitions = st.lists(st.lists(st.lists(records, min_size=1, max_size=6), max_size=8), min_size=1, max_size=3)


@pytest.mark.slow
@given(partitions, st.booleans())
@settings(deadline=None, max_examples=150)
def test_what_is_left_is_found_at_its_offset(partitions: Sequence[Batches], is_compaction: bool) -> None:
    shelf = Shelf()
    request = replace(shelf.write(partitions), newest_only=is_compaction)
    rewritten = shelf.rewrite(request)
    for number, batches in enumerate(partitions):
        expected = offsets(batches)
        assert shelf.read(number) == (newest(expected) if is_compaction else expected)
        assert shelf.archive.end(TOPIC, number) == len(expected)
    if is_compaction:
        left = [record for batches in partitions for record in newest(offsets(batches)).values()]
        assert rewritten.records == len(left)
        assert rewritten.tombstones == sum(each.value is None and each.key is not None for each in left)


@pytest.mark.slow
@given(st.lists(st.lists(records, min_size=1, max_size=6), min_size=1, max_size=12), st.integers(0, 40))
@settings(deadline=None, max_examples=100)
def test_old_tombstones_go_and_leave_a_trace(batches: Batches, before: int) -> None:
    """A batch is of entry 10 + its offset."""
    shelf = Shelf()
    request = replace(shelf.write([batches]), newest_only=True, tombstones_before=10 + before)
    rewritten = shelf.rewrite(request)
    base, limit = 0, 0  # the first batch that is not older
    for batch in batches:
        limit = base + len(batch) if base < before else limit
        base += len(batch)
    left = newest(offsets(batches), limit)
    assert shelf.read(0) == left
    gone = newest(offsets(batches)).keys() - left.keys()
    assert rewritten.deletes_gone == (max(gone, default=-1) + 1,)


@pytest.mark.parametrize(
    ("start", "redacted", "left"), [(0, (), [1, 4]), (2, (), [1, 4]), (0, ((0, 2),), [4])]
)
def test_a_malformed_batch_retains_only_the_later_tombstones_of_its_partition(
    start: int, redacted: tuple[tuple[int, int], ...], left: list[int]
) -> None:
    shelf, deleted = Shelf(), [[Record(b"v", b"b")], [Record(None, b"b")]]
    request = shelf.write([[[Record(None, b"a")], MALFORMED, *deleted], deleted])
    request = replace(request, newest_only=True, tombstones_before=99, merges=True, redacted=redacted)
    rewritten = shelf.rewrite(replace(request, extents=((start, 5), (0, 2))), 1 << 20)
    assert [row.base_offset for _, row in shelf.archive.rows(TOPIC, 0, start, 10**6, 100)] == left
    assert not shelf.read(1)
    assert rewritten.tombstones == 0, "or the planner would compact again and again"


def test_the_comparison_notices_a_lost_malformed_batch() -> None:
    shelf = Shelf()
    request = replace(shelf.write([[MALFORMED]]), newest_only=True)
    with patch.object(*_kept(lambda _: [])), pytest.raises(RewriteMismatch, match="did not preserve"):
        shelf.rewrite(request)


def test_records_before_the_start_go() -> None:
    shelf = Shelf()
    request = shelf.write([[[Record(b"%d" % number)] for number in range(20)]])
    shelf.rewrite(replace(request, extents=((12, 20),)))
    assert sorted(shelf.archive.rows(TOPIC, 0, 12, 10**6, 100)[0][1][1:2]) == [12]
    assert not shelf.archive.rows(TOPIC, 1, 0, 1, 1)


def test_many_keys_go_through_a_file(tmp_path: Path) -> None:
    draw = random.Random(5)
    found, last = NewestRecords(tmp_path, memory_bytes=2_000), {}
    keys = [b"%d" % draw.randrange(300) for _ in range(3_000)]
    for start in range(0, len(keys), 10):
        header, body = encode_batch([Record(b"v", key) for key in keys[start : start + 10]])
        found.add(0, decode_batch(header, body), tombstones_go=False)
    found.finish()
    last = {key: number for number, key in enumerate(keys)}
    assert found.kept(0, len(keys)) == sorted(last.values())


def test_records_that_go_count_against_the_speed_limit() -> None:
    shelf, batch = Shelf(), [Record(b"value", b"key")]
    request = replace(shelf.write([[batch] * 10]), newest_only=True)
    steps = TopicRewriter(request, OpenFiles(shelf.directory, shelf.directory), "m").steps()
    assert list(steps) == [len(encode_batch(batch, CODEC_ZSTD)[1])] * 30  # to search, to write, to compare


def peak_bytes(work: Callable[[], object]) -> int:
    tracemalloc.start()
    try:
        work()
        return tracemalloc.get_traced_memory()[1]
    finally:
        tracemalloc.stop()


@pytest.mark.slow
@pytest.mark.parametrize("keys", [1, 50_000], ids=["one busy key", "all keys deleted"])
def test_the_search_for_the_newest_needs_no_memory_for_each_record(tmp_path: Path, keys: int) -> None:
    count, found = 50_000, NewestRecords(tmp_path, memory_bytes=50_000)
    for start in range(0, count, 1_000):
        batch = [Record(None, b"%d" % (number % keys)) for number in range(start, start + 1_000)]
        found.add(0, decode_batch(*encode_batch(batch)), tombstones_go=True)
    assert peak_bytes(found.finish) < 8 * count
    assert found.last_gone == {0: count - 1}


@pytest.mark.slow
@pytest.mark.parametrize(
    ("count", "key_bytes", "value"), [(40_000, 8, None), (100, 100_000, b"v")], ids=["deleted", "long"]
)
def test_the_comparison_does_not_hold_all_keys(count: int, key_bytes: int, value: bytes | None) -> None:
    shelf, step = Shelf(), count // 100
    records = [Record(value, (b"%d" % number).ljust(key_bytes)) for number in range(count)]
    request = shelf.write([[records[start : start + step] for start in range(0, count, step)]])
    request = replace(request, newest_only=True, tombstones_before=10 * count)
    with patch.object(rewrite_check, "KEYS", 200):
        assert peak_bytes(lambda: shelf.rewrite(request)) < 3_000_000


def test_times_are_found_behind_what_was_taken_out() -> None:
    shelf = Shelf()
    request = shelf.write([[[Record(b"v", b"k%d" % (number % 3))] for number in range(9)]])
    shelf.rewrite(replace(request, newest_only=True))
    offset_indexes = OffsetIndexSet(
        SimpleNamespace(archive=shelf.archive, bases=(100,), open_offset_index=None)
    )
    offset_indexes.begin(ActiveOffsetIndex(100))
    offset_indexes.active.ensure(TOPIC, 0, 9)
    assert offset_indexes.offset_at_time(TOPIC, 0, 1_002) == (6, 1_006)
    assert offset_indexes.offset_at_time(TOPIC, 0, 1_009) is None


def _kept(change: Callable[[list[int]], list[int]]) -> tuple[object, str, Any]:
    real = NewestRecords.kept
    return NewestRecords, "kept", lambda self, first, count: change(real(self, first, count))


def _other_value(header: Any, body: bytes, positions: Sequence[int]) -> Any:
    columns = decode_batch(header, body)
    changed = [replace(record, value=b"?") for record in columns.records()]
    return REAL_WITH_RECORDS(*encode_batch(changed), positions)


def _other_offsets(header: Any, body: bytes, positions: Sequence[int]) -> Any:
    moved = [each - 1 if each else each + 1 for each in positions]
    return REAL_WITH_RECORDS(header, body, sorted(set(moved)))


def _swapped(header: Any, body: bytes, positions: Sequence[int]) -> Any:
    records = list(decode_batch(header, body).records())
    one, other = positions[:2]
    records[one], records[other] = records[other], records[one]
    return REAL_WITH_RECORDS(*encode_batch(records), positions)


def _wrong_deltas(header: Any, body: bytes, positions: Sequence[int]) -> Any:
    """The right records, each one offset too early."""
    first, *rest = decode_batch(header, body).records()
    return REAL_WITH_RECORDS(*encode_batch([*rest, first]), [each - 1 for each in positions])


def _wrong_map(self: NewestRecords, partition: int, columns: Any, **options: bool) -> None:
    """Two keys are taken for one."""
    records = [replace(each, key=b"e") if each.key == b"d" else each for each in columns.records()]
    REAL_ADD(self, partition, decode_batch(*encode_batch(records)), **options)


def _early_tombstones(self: NewestRecords, partition: int, columns: Any, **_: bool) -> None:
    REAL_ADD(self, partition, columns, tombstones_go=True)


REAL_ADD: Final = NewestRecords.add
REAL_WITH_RECORDS: Final = filtering.with_records
BUGS: Final = {
    "a record is dropped": _kept(lambda kept: kept[:-1]),
    "all are kept": (NewestRecords, "kept", lambda self, first, count: list(range(count))),
    "a whole batch is dropped": _kept(lambda kept: [] if len(kept) == 1 else kept),
    "another value": (filtering, "with_records", _other_value),
    "other offsets": (filtering, "with_records", _other_offsets),
    "swapped records": (filtering, "with_records", _swapped),
    "wrong deltas": (filtering, "with_records", _wrong_deltas),
    "wrong map": (NewestRecords, "add", _wrong_map),
    "a tombstone goes too early": (NewestRecords, "add", _early_tombstones),
}


@pytest.mark.parametrize("bug", BUGS)
def test_a_mistake_is_found_before_anyone_relies_on_the_result(bug: str) -> None:
    shelf = Shelf()
    keys = [b"a", b"b", b"a", b"c", b"d", b"a", b"c", b"e", b"f"]
    batches = [[Record(b"%d" % number, key) for number, key in enumerate(keys)], [Record(b"last", b"a")]]
    batches.append([Record(None, b"f")])
    request = replace(shelf.write([batches]), newest_only=True)
    owner, name, value = BUGS[bug]
    with patch.object(owner, name, value), pytest.raises(RewriteMismatch):
        shelf.rewrite(request)
    shelf.rewrite(request)


def test_the_comparison_notices_a_lost_record_without_a_key() -> None:
    shelf = Shelf()
    request = replace(shelf.write([[[Record(b"v", b"a"), Record(b"keyless")]]]), newest_only=True)
    with patch.object(*_kept(lambda kept: kept[:1])), pytest.raises(RewriteMismatch):
        shelf.rewrite(request)


@pytest.mark.parametrize(
    ("batches", "redacted"), [(2, ((0, 1),)), (1, ())], ids=["a redacted record", "an invented batch"]
)
def test_the_comparison_notices_records_that_must_not_be_there(batches: int, redacted: Any) -> None:
    shelf, batch = Shelf(), [Record(b"a"), Record(b"b")]
    original, request = shelf.write([[batch] * batches]), shelf.write([[batch] * 2])
    result, opened = shelf.rewrite(request), OpenFiles(shelf.directory, shelf.directory)
    source, product = (TopicSource(opened, each.files, ()) for each in (original, result))
    with pytest.raises(RewriteMismatch):
        list(rewrite_check.RewriteCheck(replace(request, redacted=redacted), source, result, product).steps())


def test_each_request_of_a_run_has_its_own_outcome() -> None:
    shelf = Shelf()
    good = shelf.write([[[Record(b"value")]]])
    requests = replace(good, files=(1,)), replace(good, keep_free_bytes=1 << 62), good
    steps = rewrite_all(requests, OpenFiles(shelf.directory, shelf.directory), "m")
    outcomes = [outcome_from_json(outcome_to_json(each)) for each in steps if not isinstance(each, int)]
    assert [type(each) for each in outcomes] == [Corrupt, RewriteFailed, RewriteResult]


def test_a_corrupt_source_is_noticed() -> None:
    shelf = Shelf()
    request = shelf.write([[[Record(b"value-%d" % number)] for number in range(9)]])
    path = shelf.directory.file(request.files[0], "data")
    inode = shelf.directory.files.names[path]  # type: ignore[attr-defined]
    inode.cached[40] ^= 1
    with pytest.raises(Corrupt, match="body crc"):
        shelf.rewrite(request)
    check = shelf.archive.begin_check(archive_file(request.files[0]))
    with pytest.raises(Corrupt, match="sum: expected"):
        check.step(10**9)


def test_a_file_that_is_not_here_says_so() -> None:
    shelf = Shelf()
    shelf.archive.topics = {TOPIC: ArchivedTopic(100, (17,), (1,), 1)}
    assert shelf.archive.lacks_any
    with pytest.raises(NotReplicated, match=r"17\.data has not been copied"):
        shelf.archive.end(TOPIC, 0)


def test_orders_and_results_travel_as_text() -> None:
    request = RewriteRequest(3, 9, (2**64 - 1,), (1, 5), 9, ((0, 5), (2, 7)), newest_only=True)
    assert RewriteRequest.from_json(request.to_json()) == request
    rewritten = RewriteResult(("a",), (1,), (2,), 3, 4, (0, 5))
    assert outcome_from_json(outcome_to_json(rewritten)) == rewritten


def test_rewriting_keeps_a_bounded_part_of_the_offset_indexes_in_memory(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    """With 10^8 short records all of them have 800 MB."""
    shelf = Shelf()
    files = shelf.rewrite(shelf.write([[[Record(b"%d" % number)] for number in range(30)]]), 1).files
    opened = OpenFiles(shelf.directory, shelf.directory)
    source = TopicSource(opened, files, ())
    assert len(list(source.batches(TOPIC, 0, 0))) == len(opened._files) == 30
    size = shelf.archive.open(files[0]).offset_index.size_bytes
    monkeypatch.setattr(archive_source, "MAPPED_BYTES", 5 * size)
    opened = OpenFiles(shelf.directory, shelf.directory)
    source = TopicSource(opened, files, ())
    for _ in source.batches(TOPIC, 0, 0):
        assert (
            opened._mapped == sum(file.offset_index.size_bytes for file in opened._files.values()) <= 5 * size
        )
    assert len(opened._files) == 5


def test_long_files_are_synced_in_parts(monkeypatch: pytest.MonkeyPatch) -> None:
    """The syncs of the log wait behind each."""
    monkeypatch.setattr(writer, "_BUFFER_BYTES", 100)
    monkeypatch.setattr(writer, "SYNC_BYTES", 1_000)
    shelf = Shelf()
    shelf.write([[[Record(bytes(50))] for _ in range(100)]])
    disk = shelf.directory.files
    assert isinstance(disk, SimulatedDisk)
    assert disk.calls["fdatasync"] > 100 * 50 // 1_200
    assert disk.calls["fsync"] == 1


def test_a_start_looks_at_names_alone(monkeypatch: pytest.MonkeyPatch) -> None:
    """It would take longer with each file, and there may be 65,536."""
    shelf = Shelf()
    request = shelf.rewrite(shelf.write([[[Record(b"%d" % number)] for number in range(20)]]), file_bytes=1)
    disk = shelf.directory.files
    assert isinstance(disk, SimulatedDisk)
    disk.open(shelf.directory.path / "left.tmp", create=True)
    monkeypatch.setattr(DirectoryEntry, "size", property(lambda _: pytest.fail("a file was looked at")))
    disk.calls.clear()
    archive = Archive(shelf.directory, Quarantine([], lambda _: True))
    archive.scan()
    assert archive.local_files >= set(request.files)
    assert (disk.calls["list"], disk.calls["unlink"], disk.calls["open"]) == (1, 1, 0)


def test_files_are_compared_only_after_a_change() -> None:
    """Every node asks once a second."""
    shelf = Shelf()
    shelf.write([[[Record(b"1")]]])
    archive = shelf.archive
    topics = dict(archive.topics)
    archive.topics = topics
    before = archive.differences
    assert (before.lacking, before.unlisted, archive.lacks_any) == (set(), set(), False)
    assert archive.differences is before
    topics[TOPIC] = topics[TOPIC]._replace(files=(*topics[TOPIC].files, 17))
    assert (archive.differences.lacking, archive.lacks_any) == ({17}, True)
    archive.found(17)
    archive.found(18)
    assert (archive.differences.lacking, archive.differences.unlisted) == (set(), {18})
    archive.forget([18])
    assert archive.differences[:2] == (set(), set())


def test_files_that_a_start_finds_survive_a_power_loss() -> None:
    """The process before may have been killed between renaming a file and syncing the directory."""
    shelf = Shelf()
    (file,) = shelf.write([[[Record(b"1")]]]).files
    disk, path = shelf.directory.files, shelf.directory.file(file, "data")
    assert isinstance(disk, SimulatedDisk)
    assert path not in disk.stored_names
    Archive(shelf.directory, Quarantine([], lambda _: True)).scan()
    assert path in disk.stored_names


def test_the_catalogue_is_complete_when_each_step_reads_one_file(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr("quorumlog.storage.catalogue.archived.STEP_EXTENTS", 1)
    shelf, batches = Shelf(), [[Record(bytes([number]))] for number in range(4)]
    assert len(shelf.rewrite(shelf.write([batches]), file_bytes=1).files) > 1
    assert shelf.read(0) == offsets(batches)


def test_a_missing_file_does_not_hide_a_compacted_earlier_one() -> None:
    shelf = Shelf()
    request = shelf.write([[[Record(b"v", b"k")] for _ in range(3)]])
    rewritten = shelf.rewrite(replace(request, extents=((2, 3),)))
    shelf.archive.topics = {TOPIC: ArchivedTopic(100, (*rewritten.files, 1), (*rewritten.sizes, 1), 1)}
    assert shelf.archive.file_at(TOPIC, 0, 0) is shelf.archive.open(rewritten.files[0])
    with pytest.raises(NotReplicated):
        shelf.archive.file_at(TOPIC, 0, 3)
