"""redact_key() on a whole node: what it counts, what it spares, and that no byte stays on the disk."""

import asyncio
import logging

import pytest

import quorumlog
from quorumlog.client import DeletesMissed, InvalidRequest, TopicReplaced, UnknownTopic
from quorumlog.node.base.refusal import Refusal
from quorumlog.node.service import redaction, redactor
from quorumlog.proto.reason import Reason
from quorumlog.proto.service_pb2 import ConfigureTopicRequest, RedactRequest
from tests.support.embedded.cleaning import group_of, is_on_disk, purge
from tests.support.hidden_jobs import create_hidden_topic, send_hidden
from tests.support.virtual_time import in_virtual_time
from tests.support.waiting import until

KEY = b"ada@example.com"
SECRET = b"1 Main Street"
SEGMENT_ENTRIES = 16


def open_log(path):
    return quorumlog.open_async(path, settings={"log.segment_entries": SEGMENT_ENTRIES})


async def values(log, topic):
    async with log.consumer(topic, end="latest") as consumer:
        return sorted([each.value async for each in consumer])


async def terminate(log, topic, letters):
    async with log.queue(topic, group=topic, dead_letters=letters, idle_ms=3_000) as queue:
        async for job in queue:
            await job.term()


async def is_erased(path):
    await asyncio.sleep(60)
    return not (is_on_disk(path, SECRET) or is_on_disk(path, KEY))


def archived(log, name):
    machine = group_of(log).machine
    return machine.archives.topics.get(machine.topics.named(name).topic_id)


async def seal_segment(log):
    await log.ensure_topic("other")
    for _ in range(SEGMENT_ENTRIES):
        await log.append("other", b"filler")


async def compact(log, is_done):
    await seal_segment(log)
    await log.alter_topic("users", cleanup="compact", max_compaction_lag="1s", delete_retention="1s")
    for _ in range(300):
        if (files := archived(log, "users")) and is_done(files):
            return
        await asyncio.sleep(1)
    pytest.fail("the topic was not compacted")


@in_virtual_time
async def test_a_key_is_erased_from_all_partitions_and_named_in_no_log(tmp_path, caplog):
    caplog.set_level(logging.DEBUG)
    caplog.set_level(logging.INFO, "quorumlog.audit")
    async with open_log(tmp_path) as log:
        await log.create_topic("users", 3)
        async with log.producer() as producer:
            for partition in (0, 2, 2):
                await producer.send("users", SECRET, KEY, partition=partition)
                await producer.send("users", b"kept", b"alan", partition=partition)
            await producer.send("users", None, KEY, partition=0)
        assert await log.redact_key("users", KEY, tombstone=False) == 4
        assert await values(log, "users") == [b"kept"] * 3
        assert await is_erased(tmp_path)
        assert await log.redact_key("users", KEY) == 0
    events = [each.audit for each in caplog.records if getattr(each, "audit", {}).get("event") == "redact"]
    assert [(each["partition"], each["offsets"]) for each in events] == [(0, [0, 2]), (2, [0, 2])]
    assert KEY.decode() not in caplog.text


def test_the_empty_key_is_a_key_and_bad_requests_are_refused(tmp_path):
    with quorumlog.open(tmp_path) as log:
        topic_id = log.create_topic("users").topic_id
        log.append("users", b"empty key", key=b"")
        log.append("users", b"no key")
        for key in (None, "ada"):
            with pytest.raises(TypeError, match="key: expected bytes"):
                log.redact_key("users", key)
        with pytest.raises(UnknownTopic):
            log.redact_key("unknown", KEY)
        assert log.redact_key("users", b"", topic_id=topic_id) == 1
        assert [each.value for each in log.consumer("users", end="latest")] == [b"no key"]
        log.delete_topic("users")
        log.create_topic("users")
        with pytest.raises(TopicReplaced):
            log.redact_key("users", KEY, topic_id=topic_id)


async def test_a_request_has_a_key_or_positions(tmp_path):
    async with open_log(tmp_path) as log:
        await log.create_topic("users")
        with pytest.raises(InvalidRequest, match="only one of these"):
            await log._connection.write(RedactRequest(name="users", key=KEY, records=[{}]))


@in_virtual_time
async def test_more_records_than_one_search_returns(tmp_path, monkeypatch):
    for module in (redaction, redactor):
        monkeypatch.setattr(module, "MAX_KEY_VALUES", 2)
    async with open_log(tmp_path) as log:
        await log.create_topic("users")
        for _ in range(5):
            await log.append("users", SECRET, key=KEY)
        assert await log.redact_key("users", KEY) == 5


@pytest.mark.parametrize("is_archived", [False, True])
@in_virtual_time
async def test_trimmed_records_leave_the_disk(tmp_path, is_archived):
    async with open_log(tmp_path) as log:
        await log.create_topic("users")
        for value, key in ((SECRET, KEY), (b"trimmed", b"alan"), (b"kept", b"alan")):
            await log.append("users", value, key=key)
        if is_archived:
            await purge(log)
        await log.trim_topic("users", 2)
        assert not await is_erased(tmp_path)
        assert await log.redact_key("users", KEY) == 0
        assert await is_erased(tmp_path)
        assert await values(log, "users") == [b"kept"]


@pytest.mark.parametrize("last", [b"newer", None])
@in_virtual_time
async def test_records_that_compaction_has_removed_leave_the_disk(tmp_path, last):
    async with open_log(tmp_path) as log:
        await log.create_topic("users")
        for value, key in ((SECRET, KEY), (last, KEY), (b"kept", b"alan")):
            await log.append("users", value, key=key)
        await compact(log, lambda files: last or any(files.deletes_gone))
        assert not await is_erased(tmp_path)
        assert await log.redact_key("users", KEY) == (1 if last else 0)
        assert await is_erased(tmp_path)
        assert await values(log, "users") == [b"kept"]


@pytest.mark.parametrize("change", ["compaction", "undo"])
@in_virtual_time
async def test_the_search_is_repeated_if_the_archive_changes_meanwhile(tmp_path, monkeypatch, change):
    async def search_once_too_early(*arguments):
        found = await redaction.offsets_of_key(*arguments)
        monkeypatch.undo()
        if change == "undo":
            await log._connection.write(ConfigureTopicRequest(name="users", undo_compaction=True))
        else:
            await log.alter_topic("users", cleanup="compact", max_compaction_lag="1ms")
            await until(lambda: archived(log, "users"))
        return found

    async with open_log(tmp_path) as log:
        await log.create_topic("users")
        for value, key in ((SECRET, KEY), (SECRET, KEY), (b"kept", b"alan")):
            await log.append("users", value, key=key)
        if change == "undo":
            await compact(log, bool)
        else:
            await seal_segment(log)
            await asyncio.sleep(2)
        monkeypatch.setattr(redactor, "offsets_of_key", search_once_too_early)
        assert await log.redact_key("users", KEY) == (2 if change == "undo" else 1)
        assert await values(log, "users") == [b"kept"]
        assert await is_erased(tmp_path)


@pytest.mark.parametrize("trimmed", [(), ("mails",), ("mails", "dead")])
@in_virtual_time
async def test_dead_letters_are_erased_even_without_their_originals(tmp_path, trimmed):
    async with open_log(tmp_path) as log:
        for name in ("mails", "other", "dead", "deader"):
            await log.create_topic(name)
        await log.append("mails", SECRET, key=b"ada")
        await log.append("mails", b"other key", key=b"alan")
        await log.append("other", b"other topic", key=b"ada")
        for topic, letters in (("mails", "dead"), ("other", "dead"), ("dead", "deader")):
            await terminate(log, topic, letters)
        await purge(log)
        for name in trimmed:
            await log.trim_topic(name, 1)
        assert await log.redact_key("mails", b"ada") == (0 if trimmed else 1)
        for topic in ("dead", "deader"):
            assert await values(log, topic) == [b"other key", b"other topic"]
        assert await is_erased(tmp_path)


@in_virtual_time
async def test_a_delayed_job_is_cancelled(tmp_path):
    async with open_log(tmp_path) as log:
        await log.create_topic("mails")
        async with log.queue("mails", group="q", idle_ms=100) as queue:
            await queue.send(SECRET, key=KEY, delay="1h")
            await queue.send(b"kept", key=b"alan", delay="1h")
            assert [job async for job in queue] == []
        await asyncio.sleep(3)
        assert await log.redact_key("mails", KEY) == 1
        assert (await log.describe_group("q")).queue.delayed == 1
        assert await is_erased(tmp_path)


@pytest.mark.parametrize("waited_s", [0, 20, 200])
@in_virtual_time
async def test_hidden_jobs_and_their_copies_are_erased(tmp_path, waited_s):
    async with open_log(tmp_path) as log:
        for name in ("mails", "other", "dead"):
            await log.create_topic(name)
        jobs = ("mails", SECRET, b"ada"), ("mails", b"other key", b"alan"), ("other", b"other topic", b"ada")
        for topic, value, key in jobs:
            hidden = await create_hidden_topic(log, group_of(log), topic)
            await send_hidden(log, hidden, topic, value, key=key, delay_ms=30_000)
        await terminate(log, "mails", "dead")
        await asyncio.sleep(waited_s)
        await terminate(log, "mails", "dead")
        assert await log.redact_key("mails", b"ada") == (waited_s > 30)  # it has moved to its topic
        assert await is_erased(tmp_path)
        for name in ("mails", "other"):
            await terminate(log, name, "dead")
        assert await values(log, "dead") == [b"other key", b"other topic"]


@in_virtual_time
async def test_the_keyless_letter_of_an_oversized_record_is_erased(tmp_path):
    async def fail(record, _results):
        raise ValueError(record.value[:20])

    async with open_log(tmp_path) as log:
        for name in ("mails", "dead"):
            await log.create_topic(name)
        await log.append("mails", SECRET.ljust((1 << 20) - 40), key=b"ada")
        await log.process("mails", group="g", handler=fail, attempts=1, dead_letters="dead", idle_ms=3_000)
        assert await values(log, "dead") == [None]
        assert await log.redact_key("mails", b"ada") == 1
        assert await values(log, "dead") == []


async def records(log):
    async with log.consumer("users", end="latest") as consumer:
        return sorted([(each.partition, each.value, each.headers) async for each in consumer])


async def project(log, copies):
    """Apply new records to `copies`, which has an entry for each partition and key."""
    async with log.consumer("users", group="projection") as consumer:
        while batch := await consumer.getmany(timeout_ms=5_000):
            for each in batch:
                copies[each.partition, each.key] = each.value
    return {place: value for place, value in copies.items() if value is not None}


@in_virtual_time
@pytest.mark.parametrize("failing", [None, 0, 2])
async def test_a_lagging_projection_gets_a_tombstone_in_each_partition(tmp_path, monkeypatch, failing):
    erase, copies = redactor.Redactor._redact, {}

    async def fail_halfway(self, place, *others):
        if place.number == failing:
            monkeypatch.undo()
            raise Refusal(Reason.BUSY, "the client retries this")
        await erase(self, place, *others)

    async with open_log(tmp_path) as log:
        await log.create_topic("users", 4)
        for partition in (0, 2, 2):
            await log.append("users", SECRET, KEY, partition=partition)
        assert len(await project(log, copies)) == 2
        monkeypatch.setattr(redactor.Redactor, "_redact", fail_halfway)
        assert await log.redact_key("users", KEY, tombstone=True) == {None: 3, 0: 1, 2: 2}[failing]
        assert await log.redact_key("users", KEY, tombstone=True) == 0
        assert await records(log) == [(0, None, ()), (2, None, ())]
        assert await project(log, copies) == {}
        await asyncio.sleep(60)
        assert not is_on_disk(tmp_path, SECRET)


def test_a_key_that_ends_with_a_tombstone_needs_a_choice(tmp_path):
    with quorumlog.open(tmp_path) as log:
        log.create_topic("users", 2)
        log.append("users", SECRET, KEY, partition=1)
        log.append("users", None, KEY, headers={"why": SECRET}, partition=0)
        with pytest.raises(InvalidRequest, match=r"tombstone=True.*tombstone=False"):
            log.redact_key("users", KEY)
        with pytest.raises(TypeError, match="tombstone"):
            log.redact_key("users", KEY, tombstone="no")
        assert len(log.read_key("users", KEY)) == 2
        assert log.redact_key("users", KEY, tombstone=True) == 1
        assert [(each.value, each.headers) for each in log.read_key("users", KEY)] == [(None, ())] * 2
        log.append("users", b"", KEY)  # an empty value is no tombstone
        assert log.redact_key("users", KEY) == 3


def test_a_key_whose_records_were_trimmed_gets_a_tombstone_in_its_own_partition(tmp_path):
    with quorumlog.open(tmp_path) as log:
        log.create_topic("users", 7)
        written = log.append("users", SECRET, KEY)
        log.trim_topic("users", "latest")
        assert log.redact_key("users", KEY, tombstone=True) == 0
        (left,) = log.read_key("users", KEY)
        assert (left.partition, left.value) == (written.partition, None)


@in_virtual_time
async def test_values_that_a_tombstone_has_compacted_away_are_erased_too(tmp_path, monkeypatch):
    search = redactor.offsets_of_key

    async def after_a_compaction(*arguments):
        monkeypatch.undo()
        await seal_segment(log)
        await log.alter_topic("users", cleanup="compact", max_compaction_lag="1s")
        while len(await log.read_key("users", KEY)) > 1:  # noqa: ASYNC110 - in virtual time
            await asyncio.sleep(0.1)
        return await search(*arguments)

    async with open_log(tmp_path) as log:
        await log.create_topic("users")
        await log.append("users", SECRET, KEY)
        monkeypatch.setattr(redactor, "offsets_of_key", after_a_compaction)
        await log.redact_key("users", KEY, tombstone=True)
        await asyncio.sleep(60)
        assert not is_on_disk(tmp_path, SECRET)
        assert await records(log) == [(0, None, ())]


@in_virtual_time
async def test_a_projection_that_lags_beyond_the_tombstone_is_told(tmp_path):
    async with open_log(tmp_path) as log:
        await log.create_topic("users")
        await log.append("users", SECRET, KEY)
        assert await project(log, {})
        await log.redact_key("users", KEY, tombstone=True)
        await log.append("users", b"kept", b"alan")
        await compact(log, lambda files: any(files.deletes_gone))
        with pytest.raises(DeletesMissed):
            await project(log, {})
