"""No reader passes deleted records or missed tombstones without being told."""

import asyncio
import contextlib
import sqlite3
import stat
from functools import partial

import pytest

import quorumlog
from quorumlog.client import DeletesMissed, NoRecord, OffsetOutOfRange, SqlOffsets, WrongType
from quorumlog.client.table import follower
from quorumlog.copying.copier import Copier, CopyPlan
from quorumlog.copying.ledger import CopyRefused
from quorumlog.node.cleaner import cleaner, planner
from tests.support.waiting import UNIT_S, eventually

WAIT_MS = int(20_000 * UNIT_S)
IDLE_MS = 50


@pytest.fixture
def log(tmp_path):
    with quorumlog.open(tmp_path / "log") as log:
        log.create_topic("t")
        write(log, 2)
        yield log


def write(log, count, topic="t", partition=0):
    with log.producer() as producer:
        producer.send_many(topic, [b"x"] * count, partition=partition)


def offsets(records):
    return [record.offset for record in records]


def lose_2_to_8(log):
    write(log, 8)
    log.trim_topic("t", 8)


# Groups.


@pytest.mark.parametrize("commit", ["after", "manual", "before"])
@pytest.mark.parametrize("restarts", [True, False])
def test_a_group_raises_once_for_deleted_records_and_then_continues(log, commit, restarts):
    log.commit_offsets("g", {("t", 0): 2})
    lose_2_to_8(log)
    with contextlib.ExitStack() as stack:
        consumer = stack.enter_context(log.consumer("t", group="g", commit=commit))
        with pytest.raises(OffsetOutOfRange, match="offsets 2 to 7") as raised:
            consumer.getmany(WAIT_MS)
        assert (raised.value.earliest, "on_gap" in raised.value.hint) == (8, True)
        if restarts:
            consumer.close()
            consumer = stack.enter_context(log.consumer("t", group="g", commit=commit))
        assert offsets(consumer.getmany(WAIT_MS)) == [8, 9]
        consumer.commit()


def test_a_member_that_never_reads_leaves_the_error_to_the_next(log):
    log.commit_offsets("g", {("t", 0): 2})
    lose_2_to_8(log)
    with log.consumer("t", group="g") as consumer:
        eventually(consumer.assignment, "it has the partition")
        consumer.commit()
    with log.consumer("t", group="g") as consumer, pytest.raises(OffsetOutOfRange, match="offsets 2 to 7"):
        consumer.getone()


@pytest.mark.parametrize("reader", ["consumer", "process"])
def test_one_trim_raises_one_error_with_the_gaps_of_all_partitions(log, reader):
    def run():
        if reader == "process":
            log.process("wide", group="g", handler=lambda record, _: seen.append(record), idle_ms=1)
            return
        with log.consumer("wide", group="g") as consumer:
            while len({each.partition for each in seen} - {0}) < 12:
                seen.append(consumer.getone())

    seen = []
    log.create_topic("wide", partitions=13)
    for partition in range(13):
        write(log, 4 if partition else 2, "wide", partition)
    log.commit_offsets("g", {("wide", partition): 1 for partition in range(13)})
    log.trim_topic("wide", -1)
    with pytest.raises(OffsetOutOfRange, match="2 more partitions") as raised:
        run()
    assert sorted(raised.value.gaps) == [(("wide", partition), 1, 3) for partition in range(1, 13)]
    assert raised.value.gaps[0][0].partition == int(raised.value.metadata["partition"])
    run()
    assert {each.offset for each in seen if each.partition} == {3}


async def test_a_running_member_delivers_what_it_has_buffered_and_then_raises_once(tmp_path):
    async with quorumlog.open_async(tmp_path / "log") as log:
        await log.create_topic("t", partitions=4)
        for number in range(200):
            await log.append("t", b"x" * 1000, partition=number % 4)
        small = {"max_buffered_bytes": 20_000, "max_fetch_bytes": 5_000}
        async with log.consumer("t", group="g", **small) as consumer:
            seen, raised = [await consumer.getone()], []
            await log.trim_topic("t", -1)
            while sum(each.offset == 49 for each in seen) < 4:
                try:
                    seen.append(await consumer.getone())
                except OffsetOutOfRange as error:
                    raised.append(error)
    (error,) = raised
    missing = [(own.partition, offset) for own, first, after in error.gaps for offset in range(first, after)]
    everything = [(partition, offset) for partition in range(4) for offset in range(50)]
    assert sorted([each[1:3] for each in seen] + missing) == everything


def test_offsets_in_a_database_do_not_repeat_the_error(log, tmp_path):
    store = SqlOffsets(lambda: sqlite3.connect(tmp_path / "db"))
    store.create_table()
    with log.consumer("t", group="g", offsets=store) as consumer:
        consumer.getone()
    lose_2_to_8(log)
    with log.consumer("t", group="g", offsets=store) as consumer, pytest.raises(OffsetOutOfRange):
        consumer.getone()
    for _ in range(2):  # neither run saves an offset
        with log.consumer("t", group="g", offsets=store) as consumer:
            assert consumer.getone().offset == 8


@pytest.mark.parametrize("end", [8, 10])
def test_process_raises_once_for_deleted_records(log, end):
    seen = []
    options = {"group": "g", "handler": lambda record, _: seen.append(record.offset), "idle_ms": 1}
    log.process("t", **options)
    write(log, end - 2)
    log.trim_topic("t", 8)
    with pytest.raises(OffsetOutOfRange, match="offsets 2 to 7"):
        log.process("t", **options)
    log.process("t", **options)
    assert seen == [0, 1, *range(8, end)]


def test_process_with_on_gap_continues_at_once(log):
    seen = []
    log.commit_offsets("g", {("t", 0): 2})
    lose_2_to_8(log)
    log.process(
        "t",
        group="g",
        handler=lambda record, _: seen.append(record.offset),
        on_gap=lambda *gap: seen.append(gap),
        idle_ms=IDLE_MS,
    )
    assert seen == [(("t", 0), 2, 8), 8, 9]


def test_a_coroutine_function_is_refused_as_on_gap(log):
    async def on_gap(partition, first, after):
        """It would never run."""

    for open_reader in (log.consumer, log.processor, log.queue):
        with pytest.raises(WrongType, match="plain function"):
            open_reader("t", group="g", on_gap=on_gap)


# Queues.


def work(log, **options):
    seen = []
    with log.queue("t", group="q", idle_ms=IDLE_MS, **options) as queue:
        queue.run(lambda job: seen.append(job.record.offset))
    return seen


@pytest.mark.parametrize("reopens", [False, True])
def test_a_worker_is_told_once_of_deleted_jobs(log, tmp_path, caplog, reopens):
    assert work(log) == [0, 1]
    lose_2_to_8(log)
    gaps = []
    with contextlib.ExitStack() as stack:
        if reopens:
            log.close()
            log = stack.enter_context(quorumlog.open(tmp_path / "log"))
        assert work(log, on_gap=lambda *gap: gaps.append(gap)) == [8, 9]
        assert work(log, on_gap=lambda *gap: gaps.append(gap)) == []
    assert gaps == [(("t", 0), 2, 8)]
    assert caplog.text.count("offsets 2 to 7 were deleted") == 1


def test_a_running_worker_warns_of_a_deleted_job_that_later_ones_have_overtaken(log, caplog):
    with log.queue("t", group="q") as queue:
        queue.next_job().nack(delay="1h")
        queue.next_job().ack()
        log.trim_topic("t", "latest", waiting_jobs="drop")
        eventually(lambda: "t/0: offsets 0 to 1 were deleted" in caplog.text, "the worker has warned")


def test_a_trim_of_completed_jobs_is_no_gap(log):
    work(log)
    log.trim_topic("t", "latest")
    write(log, 1)
    gaps = []
    assert (work(log, on_gap=lambda *gap: gaps.append(gap)), gaps) == ([2], [])


# Tombstones.


@pytest.fixture
def compacted(tmp_path, monkeypatch):
    """A log whose topic "users" has ada, bob and eve, and is compacted at every chance."""
    monkeypatch.setattr(cleaner, "PAUSE_S", 0.02)
    monkeypatch.setattr(planner, "COMPACT_BYTES", 1)
    with quorumlog.open(tmp_path / "log", settings={"log.segment_entries": 7}) as log:
        # Without a lag, a lone tombstone is too little new data to compact the topic again.
        log.create_topic("users", cleanup="compact", delete_retention="0s", max_compaction_lag="1ms")
        log.create_topic("noise")
        for key in (b"ada", b"bob", b"eve"):
            log.append("users", b"admin", key=key)
        yield log


def delete_for_good(log, key, partition=0):
    """Delete a key, and wait until compaction has removed its tombstone."""
    offset = log.append("users", None, key=key, partition=partition).offset

    def is_removed():
        log.append("noise", b"x")
        with contextlib.suppress(NoRecord):
            return not log.read("users", offset, partition=partition)
        return True

    eventually(is_removed, "the tombstone is removed")


def keys(log, count, **options):
    """Read and commit `count` records."""
    with log.consumer("users", **options) as consumer:
        found = [consumer.getone().key for _ in range(count)]
        if "group" in options:
            consumer.commit()
    return found


@pytest.mark.slow
def test_a_reader_that_has_missed_a_tombstone_raises_until_the_user_chooses(compacted):
    log = compacted
    for group in ("rebuilds", "stateless", "process"):
        keys(log, 1, group=group)
    with log.consumer("users", group="uncommitted") as consumer:
        consumer.getone()
    delete_for_good(log, b"ada")
    for options in ({"start": 1}, {"group": "uncommitted"}, {"group": "rebuilds"}, {"group": "rebuilds"}):
        with pytest.raises(DeletesMissed) as raised:
            keys(log, 1, **options)
        assert "strict=False" in raised.value.hint
    with log.consumer("users") as consumer:
        eventually(lambda: consumer.highwater("users", 0), "it has fetched from the start")
        consumer.seek("users", 0, 3)
        with pytest.raises(DeletesMissed):
            consumer.getone()
    options = {"group": "process", "handler": lambda record, results: None, "idle_ms": IDLE_MS}
    with pytest.raises(DeletesMissed):
        log.process("users", **options)
    log.process("users", strict=False, **options)
    assert keys(log, 1, group="stateless", strict=False) == [b"bob"]
    log.seek_group("rebuilds", "earliest")
    assert keys(log, 1, group="rebuilds") + keys(log, 1, group="rebuilds") == [b"bob", b"eve"]


@pytest.mark.slow
def test_a_reader_that_begins_after_a_tombstone_was_removed_never_raises(compacted):
    log = compacted
    log.commit_offsets("older", {("noise", 0): 0})
    delete_for_good(log, b"ada")
    for group in ("new", "older"):  # each is restarted half-way
        assert keys(log, 1, group=group) + keys(log, 1, group=group) == [b"bob", b"eve"]
    assert keys(log, 1, start=-1) == [b"eve"]
    with log.consumer("users") as consumer:
        bob = consumer.getone()
        consumer.pause()
        consumer.resume()
        eve = consumer.getone()
        consumer.seek("users", 0, eve.offset)
        assert (bob.key, consumer.getone()) == (b"bob", eve)


@pytest.mark.slow
def test_offsets_in_a_database_pass_a_tombstone_that_was_removed_before_the_group_began(compacted, tmp_path):
    log, store = compacted, SqlOffsets(lambda: sqlite3.connect(tmp_path / "db"))
    store.create_table()
    log.commit_offsets("g", {("noise", 0): 0})
    delete_for_good(log, b"ada")
    with (
        contextlib.closing(sqlite3.connect(tmp_path / "db")) as database,
        log.consumer("users", group="g", offsets=store) as consumer,
    ):
        with database:
            store.save(database, consumer.getone(), consumer.getone())
        eventually(
            lambda: not consumer.getmany(10) and consumer.position("users", 0) == 4, "it is at the end"
        )
    log.append("users", b"admin", key=b"joe")
    assert keys(log, 1, group="g", offsets=store) == [b"joe"]


def pages_by_offset(log, offset, **options):
    found = []
    while page := log.read_many("users", offset, 1, **options):
        found, offset = found + page.records, page.next_offset
    return found


def pages_by_cursor(log, cursor, **options):
    found, page = [], None
    while page is None or not page.caught_up:
        page = log.read_key("users", b"bob", count=1, cursor=cursor, **options)
        found, cursor = found + page.records, page.cursor
    return found


def following(log, cursor, **options):
    with log.consumer("users", key=b"bob", cursor=cursor, **options) as consumer:
        return [consumer.getone()]


def scanned(log, start, **options):
    return log.scan("users", start=start, **options).to_table()["key"].to_pylist()


@pytest.mark.slow
def test_every_reader_that_resumes_behind_a_removed_tombstone_is_told(compacted):
    log = compacted
    cursor = log.read_key("users", b"bob").cursor
    offset = log.read_many("users", 0, 2).next_offset
    delete_for_good(log, b"ada")
    log.append("users", b"guest", key=b"bob")
    assert len(pages_by_offset(log, 0)) >= 2  # these pages end where the resuming readers begin
    for read, position in [
        (pages_by_offset, offset),
        (partial(pages_by_offset, from_node="leader"), offset),  # by a request
        (pages_by_cursor, cursor),
        (following, cursor),
        (partial(following, end="latest"), cursor),
        (scanned, {0: 3}),
    ]:
        with pytest.raises(DeletesMissed) as raised:
            read(log, position)
        assert "strict=False" in raised.value.hint
        assert read(log, position, strict=False)


@pytest.mark.slow
def test_no_reader_that_pages_from_the_start_is_told_of_an_earlier_tombstone(compacted):
    log = compacted
    delete_for_good(log, b"ada")
    for from_node in (None, "leader"):
        assert [each.key for each in pages_by_offset(log, 0, from_node=from_node)] == [b"bob", b"eve"]
    assert log.read("users", 2).key == b"eve"
    assert scanned(log, "earliest") == scanned(log, 0) == [b"bob", b"eve"]
    log.append("users", b"guest", key=b"bob")
    assert pages_by_cursor(log, None)[-1].value == b"guest"
    assert following(log, None)
    assert log.read_key("users", b"bob", reverse=True).records[0].value == b"guest"


def copy(source, directory, **plan):
    """Copy "users" to the log in `directory`, and return the warnings."""

    async def run():
        async with quorumlog.open_async(directory) as target:
            await Copier(source._client, target, CopyPlan("users", "users", **plan), warnings.append).run()

    warnings = []
    source._thread.run(run())
    return warnings


@pytest.mark.slow
def test_a_copy_that_has_missed_a_tombstone_stops_until_the_user_chooses(compacted, tmp_path):
    assert copy(compacted, tmp_path / "copy") == []
    delete_for_good(compacted, b"ada")
    with pytest.raises(CopyRefused, match="tombstones after offset 3") as raised:
        copy(compacted, tmp_path / "copy")
    assert "--skip-missing" in raised.value.hint
    assert len(copy(compacted, tmp_path / "copy", skip_missing=True)) == 1
    assert copy(compacted, tmp_path / "copy") == []


@pytest.mark.slow
def test_a_copy_that_begins_after_a_tombstone_was_removed_never_stops(compacted, tmp_path):
    delete_for_good(compacted, b"ada")
    assert copy(compacted, tmp_path / "copy") == []
    compacted.add_partitions("users", 2, force=True)
    compacted.alter_topic("users", max_compaction_lag="1s")  # a tombstone alone is too small for a compaction
    delete_for_good(compacted, b"joe", partition=1)
    assert copy(compacted, tmp_path / "copy") == []


# Tables.


@pytest.mark.parametrize("store", [None, "table.db"])
def test_an_open_table_forgets_trimmed_keys(log, tmp_path, store):
    log.create_topic("users", partitions=2)
    with log.table("users", store=store and tmp_path / store) as users:
        for key, partition in ((b"ada", 0), (b"bob", 0), (b"eve", 1)):
            log.append("users", b"admin", key=key, partition=partition)
        assert users.get(b"ada", consistency="session") == b"admin"
        log.trim_topic("users", 1, partition=0)
        assert users.get(b"ada", consistency="linearizable") is None
        assert (users.count(), sorted(dict(users.items()))) == (2, [b"bob", b"eve"])


@pytest.mark.slow
async def test_an_idle_table_forgets_trimmed_keys_by_itself(tmp_path, monkeypatch):
    monkeypatch.setattr(follower, "_LOOK_S", 0.05)
    async with quorumlog.open_async(tmp_path / "log") as log:
        await log.create_topic("users")
        async with log.table("users") as users:
            await users.put(b"ada", b"admin")
            await log.trim_topic("users", "latest")
            async with asyncio.timeout(WAIT_MS / 1000):
                while await users.count():
                    await log.describe_topic("users")
            assert await users.get(b"ada") is None


def test_a_stored_table_forgets_keys_that_were_trimmed_while_it_was_closed(log, tmp_path):
    with log.table("t", store=tmp_path / "table.db") as table:
        table.put(b"ada", b"admin")
        kept = table.put(b"bob", b"admin")
    log.trim_topic("t", kept.offset)
    with log.table("t", store=tmp_path / "table.db") as table:
        assert table.items() == [(b"bob", b"admin")]


@pytest.mark.parametrize("exists", [False, True])
def test_only_its_owner_can_read_a_table_store(log, tmp_path, exists):
    if exists:
        (tmp_path / "table.db").touch()
        (tmp_path / "table.db").chmod(0o644)
    with log.table("t", store=tmp_path / "table.db") as table:
        table.put(b"ada", b"secret")
        modes = {each.name: stat.S_IMODE(each.stat().st_mode) for each in tmp_path.glob("table.db*")}
    assert modes == {"table.db": 0o600, "table.db-wal": 0o600}
