"""Redactions together with other features, on a whole node: what else is kept, and that it can be read."""

import pytest

import quorumlog
from quorumlog.node.cleaner import cleaner
from quorumlog.node.raft_group.proposals import propose_one
from quorumlog.proto import entry_pb2
from tests.support.embedded.cleaning import cleaner_of, group_of, passes, redact, send, values
from tests.support.waiting import until

pytestmark = pytest.mark.slow


@pytest.fixture
async def log(tmp_path, monkeypatch):
    monkeypatch.setattr(cleaner, "PAUSE_S", 0.02)
    async with quorumlog.open_async(tmp_path / "log", settings={"log.segment_entries": 20}) as log:
        yield log


@pytest.mark.slow
async def test_a_partition_whose_records_are_all_redacted_can_be_read(log):
    await log.create_topic("orders", 2)
    await send(log, b"secret", partition=0)
    await send(log, b"trimmed", partition=1)
    await redact(log, "orders", 0, 0)
    await log.trim_topic("orders", 1, partition=1)
    await passes(log)
    (archived,) = group_of(log).machine.archives.topics.values()
    await passes(log)
    assert [*group_of(log).machine.archives.topics.values()] == [archived], "nothing is left to do"
    assert archived.files
    await send(log, b"tea", partition=0)
    assert await values(log) == [b"tea"]
    await log.trim_topic("orders", 1, partition=0)
    await until(lambda: not any(each.files for each in group_of(log).machine.archives.topics.values()))
    assert await values(log) == [b"tea"]


@pytest.mark.parametrize("later", [[], [b"tea"]], ids=["alone", "before a record"])
async def test_retention_leaves_the_start_while_no_record_has_expired(log, later):
    await log.create_topic("orders", retention="1d")
    await send(log, b"secret", *later)
    await redact(log, "orders", 0, 0)
    await log.alter_topic("orders", retention="2d")  # the cleaner looks again, as it does after a restart
    await passes(log)
    assert await log.beginning_offsets("orders") == {0: 0}
    with pytest.raises(quorumlog.NoRecord):
        await log.read("orders", 0)


@pytest.mark.slow
async def test_a_gap_whose_file_an_earlier_release_dropped_is_restored(log):
    topic = await log.create_topic("orders")
    await send(log, b"secret")
    await redact(log, "orders", 0, 0)
    archived = group_of(log).machine.archives.topics[topic.topic_id]
    dropped = entry_pb2.ArchiveTopic(
        topic_id=topic.topic_id, replaces=archived.raft_index, next_base=archived.next_base
    )
    await propose_one(group_of(log), entry_pb2.Operation(archive_topic=dropped), 5.0)
    await send(log, b"tea")
    assert await values(log) == [b"tea"]


@pytest.mark.slow
async def test_redactions_do_not_compact_young_records(log):
    await log.create_topic("orders", cleanup="compact", min_compaction_lag="30d")
    await send(log, b"secret", key=b"ada")
    await send(log, b"secret", key=b"bob")
    await send(log, b"1", b"2", b"3", key=b"balance")
    for offset in (0, 1):
        await redact(log, "orders", 0, offset)
    assert await values(log) == [b"1", b"2", b"3"]


@pytest.mark.slow
async def test_a_raised_lag_holds_for_records_that_were_old_enough_before(log):
    await log.create_topic("orders", cleanup="compact")
    sent = [b"%02d" % number for number in range(30)]
    await send(log, *sent, key=b"balance")
    await until(lambda: cleaner_of(log).stats.waiting_bytes > 0)
    await log.alter_topic("orders", min_compaction_lag="30d")
    with pytest.MonkeyPatch.context() as patch:
        patch.setattr("quorumlog.node.cleaner.planner.COMPACT_BYTES", 1)
        await passes(log)
    assert await values(log) == sent
