"""Cached reads of an embedded log run in the caller's thread, touch little, and are safe beside its loop."""

import asyncio
import random
import sys
import threading
from concurrent.futures import ThreadPoolExecutor
from contextlib import suppress

import pytest

import quorumlog
from quorumlog.client.base.loop_thread import LoopThread
from quorumlog.embedded import idle_lock
from quorumlog.embedded.idle_lock import IdleLock
from quorumlog.node.cleaner import cleaner, planner
from quorumlog.node.reading.batch_loader import BatchLoader
from quorumlog.raft.maintenance import archive_keeper
from quorumlog.storage.record_index import PART_BYTES
from tests.support.embedded.cleaning import group_of
from tests.support.seeds import seed_for
from tests.support.waiting import eventually, until

SEGMENTS = {"log.segment_bytes": "256KiB"}
COUNT = 8_000


def value(offset):
    return b"%100d" % offset


def write(log, first=0, count=COUNT):
    with log.producer() as producer:
        for each in range(first, first + count, 1_000):
            producer.send_many("orders", [value(n) for n in range(each, each + 1_000)])


@pytest.fixture
def log(path):
    """A log that was reopened, so that no file of its sealed segments is open."""
    with quorumlog.open(path, settings=SEGMENTS) as log:
        log.create_topic("orders")
        write(log)
    with quorumlog.open(path, settings=SEGMENTS) as log:
        yield log


@pytest.fixture
def loads(monkeypatch):
    """The thread and size of each read of a batch's bytes."""
    seen = []
    for original in (BatchLoader.read, BatchLoader.read_cached):

        def load(self, place, position, size, original=original):
            seen.append((threading.current_thread(), size))
            return original(self, place, position, size)

        monkeypatch.setattr(BatchLoader, original.__name__, load)
    return seen


def test_after_the_first_read_of_a_batch_only_a_part_is_loaded(log, loads):
    for offset in range(0, COUNT, 1_000):
        assert log.read("orders", offset).value == value(offset)
    assert sum(size for _, size in loads) > COUNT * 100
    for offset in range(500, COUNT, 1_000):

        def is_direct(offset=offset):
            loads.clear()
            assert log.read("orders", offset).value == value(offset)
            assert max(size for _, size in loads) <= PART_BYTES
            return [thread for thread, _ in loads] == [threading.current_thread()]

        eventually(is_direct, "the caller's thread reads")  # the loop may be busy with a timer


def test_corruption_after_the_first_read_is_noticed(log, path):
    assert log.read("orders", 500).value == value(500)
    (file,) = (each for each in path.rglob("*.log") if value(500) in each.read_bytes())
    with file.open("r+b") as opened:
        opened.seek(file.read_bytes().index(value(500)) + 99)
        opened.write(b"1")
    connection = log._client._connection
    object.__setattr__(connection.options, "request_timeout_ms", 200)  # it retries for other replicas
    with pytest.raises(quorumlog.DataDamaged):
        log.read("orders", 500)
    assert group_of(log._client).log.quarantined


def test_the_indexes_stay_within_their_memory(log):
    excerpts = group_of(log._client).excerpts
    log.read("orders", 0)
    excerpts._limit_bytes = limit = 3 * excerpts.size_bytes
    for offset in [*range(0, COUNT, 1_000)] * 2:
        assert log.read("orders", offset).value == value(offset)
        assert 0 < excerpts.size_bytes <= limit
    excerpts._limit_bytes = 0
    assert log.read("orders", 0).value == value(0)
    assert excerpts.size_bytes == 0


def test_a_quota_applies_to_cached_reads(log):
    log.read("orders", 0)
    log.set_quota("*", consume_bytes_per_s=10)
    object.__setattr__(log._client._connection.options, "request_timeout_ms", 200)
    log.read("orders", 1)
    with pytest.raises(quorumlog.Busy):
        log.read("orders", 2)


async def test_a_loop_of_reads_lets_other_tasks_run(path):
    async with quorumlog.open_async(path) as log:
        await log.create_topic("orders")
        await log.append("orders", b"first")
        other = asyncio.create_task(log.append("orders", b"second"))
        for _ in range(100_000):
            await log.read("orders", 0)
            if other.done():
                break
        assert other.done()


@pytest.mark.slow
def test_reads_are_right_beside_appends_trims_and_redactions(log, monkeypatch):
    for module, name in ((cleaner, "PAUSE_S"), (archive_keeper, "POLL_S")):
        monkeypatch.setattr(module, name, 0.02)
    monkeypatch.setattr(planner, "COMPACT_BYTES", 1)
    begun, done, ends, stop = set(), set(), [0, 0, COUNT], threading.Event()

    def keep_reading(number):
        dice, count = random.Random(seed_for(f"reader {number}")), 0
        while not stop.is_set():
            offset = dice.choice([dice.randrange(ends[2]), *done])
            is_gone = offset in done or offset < ends[1]
            try:
                assert log.read("orders", offset).value == value(offset)
                assert not is_gone
            except quorumlog.NoRecord:
                assert offset in begun
            except quorumlog.RecordTrimmed:
                assert offset < ends[0]
            count += 1
        return count

    interval_s = sys.getswitchinterval()
    sys.setswitchinterval(1e-4)
    with ThreadPoolExecutor(3) as threads:
        readers = [threads.submit(keep_reading, number) for number in range(3)]
        try:
            for step in range(1, 4):
                write(log, ends[2], 2_000)
                ends[2] += 2_000
                begun.add(offset := step * 2_000 + 500)
                log.redact("orders", 0, offset)
                done.add(offset)
                ends[0] = step * 700  # a trim to here has begun
                log.trim_topic("orders", ends[0])
                ends[1] = ends[0]
                eventually(lambda: not group_of(log._client).machine.redactions.topics, "it is erased")
        finally:
            stop.set()
            sys.setswitchinterval(interval_s)
        assert all(each.result() for each in readers)
    assert log.describe_topic("orders").archived is not None


@pytest.fixture
def thread():
    thread = LoopThread()
    yield thread
    thread.stop()


async def own_lock():
    return IdleLock.of_running_loop()


@pytest.mark.slow
def test_work_and_callbacks_never_overlap(thread):
    lock, inside, overlaps = thread.run(own_lock()), [], []

    def work():
        inside.append(None)
        threading.Event().wait(0.0002)  # lets other threads run
        overlaps.extend(inside[1:])
        inside.pop()
        return True

    async def keep_busy():
        for _ in range(100):
            work()
            await asyncio.sleep(0.001)

    def keep_working():
        count = 0
        while not (busy.done() and count):
            count += bool(lock.run(work))

    busy = thread.begin(keep_busy())
    with ThreadPoolExecutor(2) as threads:
        for each in [threads.submit(keep_working) for _ in range(2)]:
            each.result()
    assert not overlaps
    assert thread.run(own_lock()) is lock


def test_work_that_waits_for_the_loop_is_discarded(thread, monkeypatch):
    """A signal handler can do that, in the middle of a read."""
    monkeypatch.setattr(idle_lock, "LOOP_WAIT_S", 0.01)
    lock, results = thread.run(own_lock()), []

    def work():
        results.append(thread.run(asyncio.sleep(0, "the loop ran")))
        return True

    eventually(lambda: lock.run(work) is None and results, "the work is done, but its result is not used")
    eventually(lambda: lock.run(lambda: True), "later work gets the new lock")


def test_an_interrupted_thread_releases_the_lock(thread):
    lock, raised = thread.run(own_lock()), []

    def work():
        raised.append(None)
        raise KeyboardInterrupt

    while not raised:
        with suppress(KeyboardInterrupt):
            lock.run(work)
    first = lock._lock
    thread.run(until(lambda: True))
    assert lock._lock is first
