"""Readers in other threads, on real files, while the log appends, rolls, truncates and drops."""

from __future__ import annotations

import errno
import threading
from collections.abc import Callable
from concurrent.futures import ThreadPoolExecutor
from contextlib import contextmanager
from pathlib import Path

import pytest

from quorumlog.storage.disk.files import OsFile
from quorumlog.storage.errors import OutOfLog, SyncFailed
from quorumlog.storage.log import Log, LogOptions
from tests.support.storage.model import IDENTITY, fill, next_frame, offset_index_of, payload_of, snapshot_of

OPTIONS = LogOptions(segment_bytes=32 * 1024, segment_entries=50, reserve_bytes=0, open_segments=2)


def run_beside(readers: list[Callable[[], None]], work: Callable[[], None]) -> None:
    """Run `work` here while each reader is called again and again in a thread of its own."""
    done = threading.Event()
    ready = threading.Barrier(len(readers) + 1)

    def repeat(read: Callable[[], None]) -> int:
        ready.wait()
        rounds = 0
        while not done.is_set() or not rounds:
            read()
            rounds += 1
        return rounds

    with ThreadPoolExecutor(len(readers)) as pool:
        futures = [pool.submit(repeat, read) for read in readers]
        try:
            ready.wait()
            work()
        finally:
            done.set()
        assert all(future.result() > 0 for future in futures)


def check_entry(log: Log, index: int, size: int) -> None:
    frame = log.read(index)
    assert frame.index == index
    assert frame.payload() == payload_of(index, size)


@pytest.mark.slow
def test_reading_while_appending_rolling_and_syncing(tmp_path: Path) -> None:
    log = Log.open(tmp_path, IDENTITY, options=OPTIONS)
    fill(log, 1, 600)

    def newest() -> None:
        check_entry(log, log.last_index, 600)

    def all_from_the_first() -> None:
        index, last = 1, log.last_index
        while index <= last:
            data, count = log.read_raw(index, 5000)
            assert len(data) == count * 648
            assert log.term_at(index) == 1
            index += count

    def work() -> None:
        with ThreadPoolExecutor(1) as worker:
            for _ in range(150):
                fill(log, 3, 600)
                pending = log.begin_sync()
                run = worker.submit(pending.run)
                if log.wants_next:
                    worker.submit(log.prepare_next)
                fill(log, 1, 600)
                run.result()
                log.finish_sync(pending)

    run_beside([newest, all_from_the_first], work)
    assert log.last_index == 601
    assert log.corruptions == []
    assert len(log.bases) > 10
    log.close()


@pytest.mark.slow
def test_reading_while_truncating_says_out_of_log_and_never_corruption(tmp_path: Path) -> None:
    log = Log.open(tmp_path, IDENTITY, options=OPTIONS)
    fill(log, 60, 300)

    def tail() -> None:
        index = log.last_index
        try:
            check_entry(log, index, 300)
            log.read_raw(index, 2000)
        except OutOfLog:
            assert index > 30

    def work() -> None:
        with ThreadPoolExecutor(1) as worker:
            for term in range(2, 120):
                fill(log, 30, 300, term=term)
                pending = log.begin_sync()
                run = worker.submit(pending.run)
                log.truncate_from(40 + term % 30)
                run.result()
                assert log.finish_sync(pending) <= log.last_index

    run_beside([tail, tail], work)
    assert log.corruptions == []
    log.close()


@pytest.mark.slow
def test_reading_while_sealing_and_dropping(tmp_path: Path) -> None:
    log = Log.open(tmp_path, IDENTITY, options=OPTIONS)
    frames = fill(log, 60, 300)

    def oldest() -> None:
        index = log.first_index
        try:
            check_entry(log, index, 300)
            log.read_body(index, 4096 + 48, 300)
        except OutOfLog:
            assert log.first_index > index

    def work() -> None:
        with ThreadPoolExecutor(1) as worker:
            for _ in range(30):
                frames.extend(fill(log, 30, 300))
                log.sync()
                base, following = log.bases[:2]
                offset_index = offset_index_of(base, frames[base - 1 : following - 1])
                worker.submit(log.seal, base, offset_index, snapshot_of(following)).result()
                if len(log.bases) > 2:
                    log.drop_before(following)

    run_beside([oldest, oldest], work)
    assert log.corruptions == []
    log.close()


def test_a_segment_that_a_truncation_has_cut_meanwhile_is_not_corrupt(tmp_path: Path) -> None:
    """A reader makes the index of a sealed segment again, while the segment becomes the active one."""
    log = Log.open(tmp_path, IDENTITY, options=OPTIONS)
    fill(log, 120, 300)
    with (tmp_path / "log" / "00000000000000000001.log").open("r+b") as file:
        file.truncate(9_000)
    sealed = log._sealed
    for is_whole in (False, True):
        sealed.drop(1)
        (tmp_path / "log" / "00000000000000000001.index").unlink(missing_ok=True)
        sealed.get(log.bases, 0, log._active, lambda whole=is_whole: whole)  # type: ignore[misc]
        assert bool(log.corruptions) == is_whole
    log.close()


@pytest.mark.parametrize("beside", ["roll", "truncation"])
def test_an_error_that_only_the_sync_thread_gets_fails_the_sync_beside_it(tmp_path, monkeypatch, beside):
    """Linux reports lost pages to one sync of a descriptor, and lets the others succeed."""
    log = Log.open(tmp_path, IDENTITY, options=OPTIONS)
    fill(log, 3)
    pending, durable_index = log.begin_sync(), log.durable_index
    store, has_begun, may_fail = pending.segment.store, threading.Event(), threading.Event()
    lock = store._syncing

    def fail_late(_file):
        store._syncing = waiting()
        has_begun.set()
        may_fail.wait()
        raise OSError(errno.EIO, "lost pages")

    @contextmanager
    def waiting():
        may_fail.set()
        with lock:
            yield

    log.prepare_next()
    monkeypatch.setattr(OsFile, "fdatasync", fail_late)
    monkeypatch.setattr(OsFile, "fsync", lambda file: file is store.file and may_fail.set())
    frame = next_frame(log, b"next", rolls=True)
    with ThreadPoolExecutor(1) as thread:
        thread.submit(pending.run)
        has_begun.wait()
        with pytest.raises(SyncFailed):
            log.append([frame]) if beside == "roll" else log.truncate_from(3)
    assert log.durable_index == durable_index
    assert log.bases == (1,)
    log.abandon()
