"""The cleaner's invariants where features meet, on a whole node."""

import asyncio
import os

import pytest

import quorumlog
from quorumlog.client import ProducerRecord
from quorumlog.client.table import follower
from quorumlog.node.cleaner import cleaner, planner
from quorumlog.node.cleaner.rewrite_process import run_rewrites
from quorumlog.node.machine.archive import redactions
from quorumlog.node.raft_group.proposals import proposal_of
from quorumlog.proto import entry_pb2
from quorumlog.proto.batch import Record, encode_batch
from quorumlog.proto.checksum import crc32c
from quorumlog.raft.maintenance import archive_keeper, retention
from quorumlog.storage.archive.request import RewriteFailed
from quorumlog.storage.errors import Corrupt
from tests.explore.model.kafka import send_as_kafka
from tests.support.embedded.cleaning import (
    SETTINGS,
    cleaner_of,
    fill,
    group_of,
    is_on_disk,
    passes,
    purge,
    redact,
    send,
    values,
)
from tests.support.older_level import older_level
from tests.support.waiting import until

pytestmark = pytest.mark.slow


@pytest.fixture(autouse=True)
def _eager(monkeypatch):
    monkeypatch.setattr(cleaner, "PAUSE_S", 0.02)
    monkeypatch.setattr(retention, "CHECK_S", 0.02)
    monkeypatch.setattr(archive_keeper, "POLL_S", 0.02)


@pytest.fixture
async def log(tmp_path):
    async with quorumlog.open_async(tmp_path, settings=SETTINGS) as log:
        yield log


async def compact_by_mistake(log):
    sent = [b"%02d" % number for number in range(50)]
    await log.create_topic("orders")
    await send(log, *sent, key=b"balance")
    await log.alter_topic("orders", cleanup="compact", max_compaction_lag="1s")
    await until(lambda: any(each.before for each in group_of(log).machine.archives.topics.values()))
    assert len(await values(log)) < len(sent)
    return sent


async def append_undecodable(log, topic, count):
    header, body = encode_batch([Record(b"x")] * count, 0)
    body = b"\xff" * len(body)
    header.body_crc32c = crc32c(body)
    append = entry_pb2.Append(topic_id=topic.topic_id, batch=header)
    group = group_of(log)
    await group.consensus.propose(proposal_of(group, [entry_pb2.Operation(append=append)], (body,)), 5.0)


def alarms(log):
    return " ".join(group_of(log).consensus.alarms)


async def test_a_move_does_not_compact(log):
    await log.create_topic("orders", cleanup="compact")
    await send(log, b"1", b"2", b"3", key=b"balance")
    await purge(log)
    assert await values(log) == [b"1", b"2", b"3"]


@pytest.mark.slow
async def test_a_last_tombstone_in_a_kafka_batch_stays_until_later_records_are_compacted(log, monkeypatch):
    topic = await log.create_topic(
        "orders", 2, cleanup="compact", max_compaction_lag="1s", delete_retention="1s"
    )
    machine = group_of(log).machine

    def archived():
        return machine.archives.topics[topic.topic_id]

    async def keys():
        async with log.consumer("orders", end="latest") as consumer:
            return [record.key async for record in consumer]

    async with log.producer() as producer:
        await producer.send("orders", None, key=b"native", partition=1)
    for batch in ([(b"1", b"last"), (None, b"first")], [(None, b"second"), (None, b"last")]):
        records = [ProducerRecord(value, key, (), 0) for value, key in batch]
        await send_as_kafka(log, "orders", records, machine.time_ms)
    await purge(log)
    await until(lambda: archived().is_deletion_gone(0, 2))
    assert await keys() == [b"last"]

    await log.alter_topic("orders", delete_retention_ms=0)  # a counted tombstone would be due in every pass
    real, plans = planner.plan, []
    monkeypatch.setattr(planner, "plan", lambda facts: plans.append(real(facts)) or plans[-1])
    await passes(log)
    assert {rewrite.compaction for plan in plans for rewrite in plan.rewrites} <= {None}
    assert archived().tombstones == 0

    await send_as_kafka(log, "orders", [ProducerRecord(b"2", b"later", (), 0)], machine.time_ms)
    await purge(log)
    await until(lambda: archived().is_deletion_gone(0, 3))
    assert await keys() == [b"later"]


async def test_a_compaction_of_moved_records_leaves_the_young_ones(log, monkeypatch):
    await log.create_topic("orders", cleanup="compact", min_compaction_lag="1h", max_compaction_lag="1s")
    await send(log, b"old 1", b"old 2", key=b"balance")
    between_ms = group_of(log).machine.time_ms
    await asyncio.sleep(0.01)
    await send(log, b"young 1", b"young 2", key=b"balance")
    await purge(log)
    real = planner.plan

    def an_hour_later(facts):
        facts.now_ms = between_ms + 3_600_000
        facts.files = {sum_: file._replace(last_ms=between_ms) for sum_, file in facts.files.items()}
        return real(facts)

    monkeypatch.setattr(planner, "plan", an_hour_later)
    await until(lambda: any(each.alone_before for each in group_of(log).machine.archives.topics.values()))
    assert await values(log) == [b"old 2", b"young 1", b"young 2"]


@pytest.mark.slow
@pytest.mark.parametrize(
    ("setting", "value"), [("log.retention_age", "1s"), ("log.retention_bytes", "64KiB")]
)
async def test_limits_of_the_log_reach_archive_files(log, tmp_path, setting, value):
    await log.create_topic("orders")
    await log.create_topic("users", cleanup="compact")
    await send(log, b"EXPIRED")
    async with log.producer() as producer:
        await producer.send("users", b"NEWEST", b"ada")
    await purge(log)
    await log.set_setting(setting, value)
    await fill(log)
    await until(lambda: not is_on_disk(tmp_path, b"EXPIRED"))
    assert await values(log) == []
    async with log.table("users") as table:
        assert await table.get(b"ada") == b"NEWEST"


async def outlive_the_age_limit(log, tmp_path):
    """Wait until log.retention_age has deleted a record that is newer than all that exist now."""
    await log.ensure_topic("other")
    await log.append("other", b"EXPIRED")
    await fill(log)
    await log.set_setting("log.retention_age", "1s")
    await until(lambda: not is_on_disk(tmp_path, b"EXPIRED"))
    await passes(log)


@pytest.mark.parametrize("is_archived", [False, True])
@pytest.mark.parametrize("config", [{"retention": "365d"}, {"retention.ms": -1}], ids=str)
async def test_a_topic_s_retention_overrides_the_log_s_age_limit(log, tmp_path, config, is_archived):
    await log.create_topic("orders", config=config)
    await send(log, b"KEPT")
    if is_archived:
        await purge(log)
    await outlive_the_age_limit(log, tmp_path)
    assert await values(log) == [b"KEPT"]
    await log.set_setting("log.retention_bytes", "64KiB")  # it protects the disk
    await fill(log)
    await until(lambda: not is_on_disk(tmp_path, b"KEPT"))


@pytest.mark.parametrize("is_archived", [False, True])
async def test_the_log_s_age_limit_deletes_a_job_only_when_it_is_done(log, tmp_path, is_archived):
    await log.create_topic("orders")
    await send(log, b"DONE")
    async with log.queue("orders", group="workers") as queue:
        await (await anext(aiter(queue))).ack()
    await send(log, b"READY")
    await log.queue("orders", group="workers").send(b"DELAYED", delay="3s")
    await log.queue("orders", group="no-worker-yet").send(b"UNJOINED", delay="3s")
    if is_archived:
        await purge(log)
    await outlive_the_age_limit(log, tmp_path)
    assert sorted(await values(log)) == [b"DELAYED", b"READY", b"UNJOINED"]
    for group, value in (("workers", b"DELAYED"), ("no-worker-yet", b"UNJOINED")):
        async with asyncio.timeout(20), log.queue("orders", group=group) as queue:
            jobs = aiter(queue)
            assert {(await anext(jobs)).value for _ in range(2)} == {b"READY", value}


@pytest.mark.slow
@pytest.mark.parametrize("pressure", ["redaction", "key rewrite", "limit"])
async def test_an_undo_outlives_its_segments(log, tmp_path, pressure):
    sent = await compact_by_mistake(log)
    machine = group_of(log).machine
    if pressure == "redaction":
        await purge(log)
        assert not is_on_disk(tmp_path, b"OTHER-SECRET")
    elif pressure == "key rewrite":
        await log.use_key("none", rewrite=True)
        await until(lambda: not machine.redactions.topics)
    else:
        await log.set_setting("log.retention_bytes", "64KiB")
        await fill(log)
        await until(lambda: machine.log_start > 40)
        await log.set_setting("log.retention_bytes", "none")
    assert machine.log_start > 40
    await log.undo_compaction("orders")
    assert await values(log) == sent


@pytest.mark.slow
async def test_redactions_finish_while_more_arrive(log, tmp_path):
    await log.create_topic("orders")
    async with log.producer() as producer:
        await producer.send_many("orders", [b"SECRET-%04d" % number for number in range(3_000)])
    await log.use_key("none", rewrite=True)
    hidden = group_of(log).machine.redactions
    for offset in range(3_000):
        await log.redact("orders", 0, offset)
        await asyncio.sleep(0.01)
        if hidden.count < offset and not any(each.changes_key for each in hidden.topics.values()):
            break
    else:
        pytest.fail("no round has finished")
    assert not is_on_disk(tmp_path, b"SECRET-0000")


async def test_a_failing_compaction_blocks_only_its_own_topic(log, tmp_path, monkeypatch):
    async def fail_compactions(segments, requests, bytes_per_s):
        outcomes = zip(requests, await run_rewrites(segments, requests, bytes_per_s), strict=True)
        return [RewriteFailed("no codec") if request.newest_only else each for request, each in outcomes]

    monkeypatch.setattr(cleaner, "BLOCKED_S", 0.0)
    monkeypatch.setattr("quorumlog.node.cleaner.rewrite_process.run_rewrites", fail_compactions)
    await log.create_topic("orders", cleanup="compact", max_compaction_lag="1s")
    await send(log, b"1", b"2", key=b"balance")
    await purge(log)
    assert not is_on_disk(tmp_path, b"OTHER-SECRET")
    await until(lambda: "CLEANER_BLOCKED topic orders: no codec" in alarms(log))
    await log.trim_topic("orders", 2)
    await until(lambda: not alarms(log))


async def test_an_undecodable_record_can_be_redacted(log):
    await append_undecodable(log, await log.create_topic("orders"), 1)
    await send(log, b"tea")
    await redact(log, "orders", 0, 0)
    assert await values(log) == [b"tea"]


async def test_a_disabled_cleaner_says_that_redacted_records_stay(tmp_path, monkeypatch):
    monkeypatch.setattr(cleaner, "BLOCKED_S", 0.0)
    async with quorumlog.open_async(tmp_path, settings={"log.clean_mb_per_s": 0}) as log:
        await log.create_topic("orders")
        await send(log, b"secret")
        await log.redact("orders", 0, 0)
        await until(lambda: alarms(log) == "CLEANER_BLOCKED log.clean_mb_per_s is 0")


@pytest.mark.slow
@pytest.mark.parametrize("is_archived", [False, True])
@pytest.mark.parametrize("how", ["redact", "key rewrite"])
async def test_a_trimmed_record_leaves_the_disk(log, tmp_path, how, is_archived):
    await log.create_topic("orders")
    async with log.producer() as producer:
        await producer.send_many("orders", [b"TRIMMED-SECRET", b"kept"])
    if is_archived:
        await purge(log)
    await log.trim_topic("orders", 1)
    await (log.redact("orders", 0, 0) if how == "redact" else log.use_key("none", rewrite=True))
    await until(lambda: not group_of(log).machine.redactions.topics)
    await until(lambda: not is_on_disk(tmp_path, b"TRIMMED-SECRET"))
    assert await values(log) == [b"kept"]


async def test_deleting_the_topic_does_not_delay_a_redaction(log, tmp_path):
    await log.create_topic("orders")
    await send(log, b"REDACTED-SECRET")
    await log.redact("orders", 0, 0)
    await log.delete_topic("orders")
    await until(lambda: not group_of(log).machine.redactions.count)
    await until(lambda: not is_on_disk(tmp_path, b"REDACTED-SECRET"))


@pytest.mark.slow
@pytest.mark.parametrize("newest", [None, b"new address"])
async def test_a_stored_table_learns_that_a_key_was_redacted(log, tmp_path_factory, newest):
    store = tmp_path_factory.mktemp("table") / "orders.db"
    await log.create_topic("orders", cleanup="compact")
    await send(log, b"address", key=b"ada")
    async with log.table("orders", store=store) as table:
        assert await table.get(b"ada") == b"address"
    await send(log, newest, key=b"ada")
    await redact(log, "orders", 0, 1)
    async with log.table("orders", store=store) as table:
        assert await table.get(b"ada", consistency="linearizable") is None


async def test_tables_that_have_read_a_record_forget_it_when_it_is_redacted(
    log, tmp_path_factory, monkeypatch
):
    monkeypatch.setattr(follower, "_LOOK_S", 0.05)
    monkeypatch.setattr(follower, "_WAIT_MS", 50)
    store = tmp_path_factory.mktemp("table") / "orders.db"
    await log.create_topic("orders", cleanup="compact")
    async with asyncio.timeout(20), log.table("orders") as table:
        await table.put(b"ada", b"address")
        await table.put(b"bob", b"kept")
        async with log.table("orders", store=store) as stored:
            assert await stored.count() == 2
        await log.redact("orders", 0, 0)
        while await table.items() != [(b"bob", b"kept")]:  # noqa: ASYNC110
            await asyncio.sleep(0.01)
    await until(lambda: not group_of(log).machine.redactions.topics)
    async with log.table("orders", store=store) as stored:
        assert await stored.items() == [(b"bob", b"kept")]


async def test_a_key_may_have_more_values_than_the_limit_of_pending_redactions(log, monkeypatch):
    monkeypatch.setattr(redactions, "MAX_OFFSETS", 5)
    await log.create_topic("orders", cleanup="compact")
    async with log.producer() as producer:
        await producer.send_records("orders", [ProducerRecord(b"here", b"ada")] * 20)
    await redact(log, "orders", 0, 19)
    assert await values(log) == []


async def test_a_corrupt_archive_file_stays_local(tmp_path):
    async with quorumlog.open_async(tmp_path, settings=SETTINGS) as log:
        topic = await log.create_topic("orders")
        await send(log, b"OLD")
        await purge(log)
    (path,) = [each for each in tmp_path.rglob("*.data") if b"OLD" in each.read_bytes()]
    path.write_bytes(path.read_bytes()[:-2] + b"??")
    async with quorumlog.open_async(tmp_path, settings=SETTINGS) as log:
        await send(log, b"new")
        await purge(log)
        assert "DAMAGE" in alarms(log)
        async with log.consumer("orders", start=1, end="latest") as consumer:
            assert [each.value async for each in consumer] == [b"new"]
        with pytest.raises(Corrupt):
            group_of(log).log.offset_indexes.rows(topic.topic_id, 0, 0, 0, 1)
        await log.trim_topic("orders", 2)
        await until(lambda: not path.exists() and not alarms(log))
        assert await values(log) == []


@pytest.mark.slow
async def test_many_topics_share_a_child_process(log, monkeypatch):
    rounds, original = [], cleaner.Rewriter.rewrite

    async def counted(self, rewrites, *more):
        rounds.extend([len(rewrites)] * bool(rewrites))
        return await original(self, rewrites, *more)

    monkeypatch.setattr(cleaner.Rewriter, "rewrite", counted)
    async with log.producer() as producer:
        for number in range(50):
            await log.create_topic(f"t{number}")
            await producer.send(f"t{number}", os.urandom(10))
    await purge(log)
    await passes(log)
    assert rounds == [51]
    assert cleaner_of(log).stats.failures == 0


async def test_a_compaction_of_level_2_can_be_undone_after_the_upgrade_and_a_redaction(tmp_path):
    with older_level(2):
        async with quorumlog.open_async(tmp_path, settings=SETTINGS) as log:
            sent = await compact_by_mistake(log)
            await log.create_topic("other")
            await log.append("other", b"OTHER-SECRET")
    async with quorumlog.open_async(tmp_path, settings=SETTINGS) as log:
        await log.redact("other", 0, 0)
        await until(lambda: not is_on_disk(tmp_path, b"OTHER-SECRET"))
        await log.undo_compaction("orders")
        assert await values(log) == sent


async def test_a_read_by_key_sees_an_undone_compaction_at_level_7(tmp_path):
    """A node is at that level while it follows a leader of the last release."""
    with older_level(7):
        async with quorumlog.open_async(tmp_path, settings=SETTINGS) as log:
            sent = await compact_by_mistake(log)
            assert len(await log.read_key("orders", b"balance")) < len(sent)
            await log.undo_compaction("orders")
            assert [each.value for each in await log.read_key("orders", b"balance")] == sent
