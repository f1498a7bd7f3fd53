"""The life of a key index: when it is built, what it costs, and when its entries are erased."""

import asyncio
import math
import shutil
from contextlib import asynccontextmanager, contextmanager
from unittest.mock import patch

import pytest

from quorumlog.client import GuardFailed, ProducerRecord
from quorumlog.embedded import open_async
from quorumlog.node.base.refusal import Refusal
from quorumlog.node.keys import file_store, hashing, indexes, scanning, topic_index, upkeep
from quorumlog.node.reading.batch_loader import BatchLoader
from quorumlog.node.reading.selection import Isolation
from quorumlog.node.service import key_search
from quorumlog.node.service.key_search import records_of_key
from quorumlog.proto.deadline import Deadline
from quorumlog.raft.applier import Applier
from quorumlog.raft.cluster_clock import ClusterClock
from quorumlog.storage.keys.key_file import KeyFile
from tests.explore.model.kafka import add_partitions, end_transaction, send_as_kafka
from tests.support.waiting import UNIT_S, until

KEYS = 50
DIRECTORY = f"group-0/{file_store.DIRECTORY}"


@pytest.fixture(autouse=True)
def small_files(monkeypatch):
    monkeypatch.setattr(topic_index, "PENDING_MAX", 200)
    monkeypatch.setattr(upkeep, "PENDING_S", 0)
    monkeypatch.setattr(indexes, "UPKEEP_S", 0.01)


@asynccontextmanager
async def opened(path):
    """A new log gets its id with its first heartbeat. A restart discards the files written before that."""
    async with open_async(path / "log") as log:
        await until(lambda: group_of(log).machine.birth_id)
        yield log


def group_of(log):
    return log._node._parts.raft_group


async def fill(log, count, first=0):
    records = [
        ProducerRecord(b"%d" % number, b"k%d" % (number % KEYS)) for number in range(first, first + count)
    ]
    async with log.producer() as producer:
        await producer.send_records("t", records)


async def numbers(log, key=7):
    return [int(each.value) for each in await log.read_key("t", b"k%d" % key, count=10_000)]


def files(path):
    return sorted((path / "log" / DIRECTORY).glob("*"))


def read_if_there(path):
    try:
        return path.read_bytes()
    except FileNotFoundError:
        return b""


async def settled(log):
    """Wait until the index covers the topic with files alone, and return it."""
    group = group_of(log)
    index = await group.keys.of(group.reader.topic("t"))

    def is_settled():
        ends = {number: range(each.next_offset) for number, each in enumerate(index.topic.partitions)}
        is_covered = not any(map(index._gap, ends, ends.values()))
        return is_covered and len(index.parts) < 8 and all(isinstance(each, KeyFile) for each in index.parts)

    await until(is_settled)
    return index


def stored_hashes(index):
    return {
        entry >> 32
        for part in index.parts
        if isinstance(part, KeyFile)
        for block in part.blocks()
        for entry in block
    }


@contextmanager
def counting_scans():
    with patch.object(scanning.Scanner, "scan", autospec=True, side_effect=scanning.Scanner.scan) as scan:
        yield scan


async def test_only_the_first_read_scans_even_after_more_writes_and_a_restart(tmp_path):
    async with opened(tmp_path) as log:
        await log.create_topic("t", 3)
        await fill(log, 3_000)
        assert (files(tmp_path), group_of(log).keys._upkeeps) == ([], {})
        assert await numbers(log) == list(range(7, 3_000, KEYS))
        await fill(log, 2_000, 3_000)
        await settled(log)
        await until(lambda: 8 * 5_000 < sum(len(read_if_there(each)) for each in files(tmp_path)) < 9 * 5_000)
    with counting_scans() as scan:
        async with opened(tmp_path) as log:
            assert await numbers(log, 8) == list(range(8, 5_000, KEYS))
            assert await log.read_last("t", b"unknown") is None
    assert not scan.called


async def test_a_replay_scans_no_records_that_a_later_file_covers(tmp_path, monkeypatch):
    """A file is used only when its last entry is applied, but its first records are replayed before that."""
    monkeypatch.setattr(upkeep, "PENDING_S", math.inf)
    async with opened(tmp_path) as log:
        await log.create_topic("t")
        await fill(log, 200)
        await numbers(log)
        await fill(log, 100, 200)
        await fill(log, 100, 300)
        topic_id = (await settled(log)).topic.topic_id
    apply, run_once, turns = Applier._apply, upkeep.Upkeep.run_once, []
    deadline = Deadline.after(20 * UNIT_S)

    def is_midway(topic):
        return topic is not None and topic.partitions[0].next_offset == 300

    async def count_turn(self, **options):
        was_midway = is_midway(self.index.topic)
        has_more = await run_once(self, **options)
        turns.append(was_midway)
        return has_more

    def apply_after_a_turn(self, index):
        if is_midway(self._machine.topics.with_id(topic_id)) and not any(turns) and not deadline.is_over:
            self._wake()
            return None
        return apply(self, index)

    monkeypatch.setattr(upkeep.Upkeep, "run_once", count_turn)
    monkeypatch.setattr(Applier, "_apply", apply_after_a_turn)
    with counting_scans() as scan:
        async with opened(tmp_path) as log:
            assert await numbers(log) == list(range(7, 400, KEYS))
    assert any(turns)
    assert not scan.called


async def test_files_are_deleted_with_their_records_and_their_topic(tmp_path):
    async with opened(tmp_path) as log:
        await log.create_topic("t")
        await fill(log, 4_000)
        await numbers(log)
        await settled(log)
        await log.trim_topic("t", 3_500)
        index = await settled(log)
        await until(lambda: sum(each.count for each in index.parts) * 8 < 16 * 500)
        assert await numbers(log) == list(range(3_507, 4_000, KEYS))
        await log.delete_topic("t")
        await until(lambda: not files(tmp_path))


@pytest.mark.parametrize("is_missed", [False, True], ids=["while it runs", "after its erasure"])
async def test_a_redaction_erases_the_hashes_of_its_records(tmp_path, is_missed):
    (hashed,) = hashing.hashes_of([b"secret"], b"")
    async with opened(tmp_path) as log:
        await log.create_topic("t")
        await fill(log, 500)
        written = await log.append("t", b"1", b"secret")
        await fill(log, 499, 500)
        await numbers(log)
        index = await settled(log)
        assert hashed in stored_hashes(index)
        with (
            patch.object(upkeep.Upkeep, "_knows_redactions", return_value=not is_missed),
            counting_scans() as scan,
        ):
            await log.redact("t", 0, written.offset)
            needle = hashed.to_bytes(4, "little")
            await until(lambda: not any(needle in read_if_there(each) for each in files(tmp_path)))
            assert await numbers(log) == list(range(7, 1_000, KEYS))
        assert scan.called == is_missed


async def test_a_file_from_another_history_of_the_log_is_not_used(tmp_path):
    """A log without fsync can lose entries that its index has seen, and then reuses their offsets."""
    async with opened(tmp_path) as log:
        await log.create_topic("t")
    shutil.copytree(tmp_path / "log", tmp_path / "before" / "log")
    async with opened(tmp_path) as log:
        await fill(log, 500)
        await numbers(log)
        await settled(log)
    async with opened(tmp_path / "before"):  # its terms differ from here on
        pass
    async with opened(tmp_path / "before") as log:
        for first in range(1, 600, 60):
            await fill(log, 60, first)
    shutil.copytree(tmp_path / "log" / DIRECTORY, tmp_path / "before" / "log" / DIRECTORY)
    async with opened(tmp_path / "before") as log:
        assert await numbers(log) == list(range(7, 600, KEYS))


async def test_a_full_disk_keeps_the_index_in_bounded_memory_until_there_is_space(tmp_path, monkeypatch):
    monkeypatch.setattr(file_store, "_SPARE_BYTES", 1 << 60)
    async with opened(tmp_path) as log:
        await log.create_topic("t")
        await fill(log, 1_000)
        assert await numbers(log) == list(range(7, 1_000, KEYS))
        assert not files(tmp_path)
        group_of(log).keys._shared.unwritten_bytes_max = 1
        await fill(log, 1_000, 1_000)
        group = group_of(log)
        with pytest.raises(Refusal, match="no disk space"):
            await anext(records_of_key(group, group.reader.topic("t"), b"k7", Isolation.COMMITTED))
        monkeypatch.setattr(file_store, "_SPARE_BYTES", 0)
        await settled(log)
        assert await numbers(log) == list(range(7, 2_000, KEYS))


async def test_a_condition_sees_plain_writes_that_are_still_in_flight(tmp_path):
    """Each conditional record names the one that it must follow."""

    async def conditional(log):
        stored = 0
        while stored < 15:
            newest = await log.read_last("t", b"k")
            try:
                await log.append("t", b"after %d" % newest.offset, b"k", if_unchanged=newest)
                stored += 1
            except GuardFailed:
                pass

    async def plain(log, compression):
        async with log.producer(compression_type=compression) as producer:
            for _ in range(60):
                await producer.send("t", b"plain" * 50, b"k")

    async with opened(tmp_path) as log:
        await log.create_topic("t")
        await log.append("t", b"plain", b"k")
        await asyncio.gather(*(conditional(log) for _ in range(3)), plain(log, None), plain(log, "zstd"))
        records = (await log.read_key("t", b"k")).records
    guarded = [each for each in records if each.value.startswith(b"after")]
    assert [each.value for each in guarded] == [b"after %d" % (each.offset - 1) for each in guarded]
    assert len(guarded) == 45


async def test_a_follower_sleeps_behind_an_open_transaction_while_the_index_is_not_cached(tmp_path):
    async with opened(tmp_path) as log:
        await log.create_topic("t")
        await add_partitions(log, "x", "t", [0])
        await send_as_kafka(log, "t", [ProducerRecord(b"held", b"k", (), 0)], 1000, "x")
        with patch.object(topic_index.TopicIndex, "find_covered", return_value=None) as look:
            async with log.consumer("t", key=b"k") as consumer:
                reading = asyncio.create_task(consumer.getone())
                await until(lambda: look.called)
                for _ in range(20):
                    await log.describe_topic("t")
                assert look.call_count == 1
                await end_transaction(log, "x", "commit")
                assert (await reading).value == b"held"


async def test_records_of_one_millisecond_keep_their_order_in_merged_batches(tmp_path, monkeypatch):
    monkeypatch.setattr(ClusterClock, "entry_ms", lambda _: 1_800_000_000_000)
    partitions = [0, 1, 1, 0, 0, 1] * 8
    async with opened(tmp_path) as log:
        await log.create_topic("t", 2)
        for number, partition in enumerate(partitions):
            await log.append("t", b"%d" % number, b"k7", partition=partition)
        monkeypatch.setattr(
            key_search, "_INTERLEAVED_MAX", 100
        )  # enough batches to be merged as they are read
        with patch.object(BatchLoader, "merged", autospec=True, side_effect=BatchLoader.merged) as merged:
            assert await numbers(log) == list(range(len(partitions)))
        assert merged.call_count > 2  # the scan has one for each partition
