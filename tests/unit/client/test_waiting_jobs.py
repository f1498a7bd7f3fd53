"""A delayed, retried or redriven job is a job of its topic."""

import asyncio
import datetime as dt

import pytest

import quorumlog
from quorumlog.backup.catalogue import all_backups
from quorumlog.backup.target import open_target
from quorumlog.backup.topic_restorer import TopicRestorer
from quorumlog.client import InvalidRequest, RecordTooLarge, UnknownGroup, UnknownOption
from quorumlog.command.main import main
from quorumlog.copying.copier import Copier, CopyPlan
from quorumlog.node.service.group.queue import queue_partition, scheduler
from quorumlog.proto.delays import PREFIX
from quorumlog.proto.entry_pb2 import TopicSettings
from quorumlog.proto.service_pb2 import ConfigureTopicRequest
from tests.support.embedded.cleaning import group_of
from tests.support.embedded.queues import with_log, work
from tests.support.virtual_time import in_virtual_time
from tests.support.waiting import until


@pytest.fixture
def small_limits(monkeypatch):
    monkeypatch.setattr(queue_partition, "MAX_SETTLED", 16)
    monkeypatch.setattr(queue_partition, "CROWDED", 8)
    monkeypatch.setattr(scheduler, "REOPENED_MAX", 8)


async def delayed(log):
    await asyncio.sleep(3)
    peeked = await log.peek_group("q", "delayed", max_records=1_000)
    assert (await log.describe_group("q")).queue.delayed == len(peeked)
    return [each.record.value for each in peeked]


def position(sent):
    return sent.topic, sent.partition, sent.offset


def hidden_records(log):
    topics = group_of(log).machine.topics
    lanes = [each for topic in topics if topic.name.startswith(PREFIX) for each in topic.partitions]
    return sum(each.next_offset - each.start_offset for each in lanes)


@with_log
async def test_it_runs_on_time_at_the_position_that_send_returned(log):
    loop = asyncio.get_running_loop()
    async with log.queue("mails", group="q") as queue:
        began_s = loop.time()
        sent = await queue.send(b"later", headers={"a": b"b"}, delay="100s")
        await queue.send(b"now")
        assert await (await queue.next_job()).ack()
        assert await delayed(log) == [b"later"]
        job = await queue.next_job()
        assert 100 <= loop.time() - began_s <= 102
        assert (position(job.record), job.headers, job.attempt) == (position(sent), (("a", b"b"),), 1)
        assert (await log.describe_group("q")).lag == 1
        await job.ack()
    assert ((await log.describe_group("q")).lag, await delayed(log)) == (0, [])
    await until(lambda: not hidden_records(log))


@with_log
async def test_only_workers_of_its_topic_and_its_queue_get_it(log):
    async with log.queue("videos", group="q", dead_letters="dead") as queue:
        await queue.send(b"redriven")
        await (await queue.next_job()).term()
        await queue.send(b"delayed", delay="5s")
    assert await log.redrive_group("q") == 1
    assert await work(log, "mails", idle_ms=10_000) == []
    assert await work(log, "videos", group="other") == [b"redriven"]
    assert await work(log, "videos") == [b"redriven", b"delayed"]
    assert (await log.describe_group("q")).queue.dead == 0


@with_log
async def test_the_weight_of_its_topic_or_pattern_applies(log):
    await work(log, "mails", "videos")
    await log.configure_group("q", weights={"v*": 9, "*": 1})
    sender = log.queue("mails", "videos", group="q")
    async with log.producer() as producer:
        await producer.send_many("mails", [b"bulk"] * 100)
    for _ in range(20):
        await sender.send(b"urgent", delay="1s", topic="videos")
    await asyncio.sleep(5)
    assert (await work(log, "mails", "videos"))[:30].count(b"urgent") >= 18


@with_log
async def test_a_replay_runs_it_once_more_and_never_early(log):
    sender = log.queue("mails", group="q")
    await sender.send(b"done", delay="15s")
    await sender.send(b"pending", delay="1h")
    assert await work(log, idle_ms=20_000) == [b"done"]
    await log.seek_group("q", "earliest")
    assert await work(log, idle_ms=20_000) == [b"done"]
    assert await delayed(log) == [b"pending"]


@pytest.mark.parametrize("how", ["seek", "trim", "recreate", "redact", "cancel"])
@pytest.mark.parametrize("after_s", [0, 12, 30], ids=["new", "in another lane", "due"])
@in_virtual_time
async def test_it_ends_with_its_record(tmp_path, how, after_s):
    gaps = []
    async with quorumlog.open_async(tmp_path) as log:
        await log.create_topic("mails")
        await work(log)
        sent = await log.queue("mails", group="q").send(b"secret", delay="15s")
        await asyncio.sleep(after_s)
        if how == "seek":
            await log.seek_group("q", "latest", waiting_jobs="drop")
        elif how == "trim":
            await log.trim_topic("mails", "latest", waiting_jobs="drop")
        elif how == "recreate":
            await log.delete_topic("mails")
            await log.create_topic("mails")
        elif how == "redact":
            await log.redact(*position(sent))
        else:
            assert [await log.cancel_job("q", *position(sent)) for _ in range(2)] == [True, False]
        if how == "recreate":  # the queue has no topic until a worker names the new one
            assert (await log.describe_group("q")).queue.delayed is None
        else:
            assert await delayed(log) == []
        assert await work(log, idle_ms=20_000, on_gap=lambda *gap: gaps.append(gap[1:])) == []
        assert gaps == [(0, 1)] * (how == "trim")
        assert ((await log.describe_group("q")).lag, await delayed(log)) == (0, [])


@with_log
async def test_a_ready_or_failed_job_can_be_cancelled_even_before_the_first_worker(log):
    sender = log.queue("mails", group="q")
    await sender.send(b"makes the queue", delay="1h")
    sent = [await sender.send(value) for value in (b"failed", b"ready", b"kept")]
    assert await log.cancel_job("q", *position(sent[1]))
    async with sender:
        await (await sender.next_job()).nack(delay="5s")
        assert await log.cancel_job("q", *position(sent[0]))
    assert await work(log, idle_ms=10_000) == [b"kept"]
    assert not await log.cancel_job("q", *position(sent[2]))
    with pytest.raises(InvalidRequest, match="no job at offset 9"):
        await log.cancel_job("q", "mails", 0, 9)


@with_log
async def test_a_cancellation_adds_no_foreign_topic_to_the_queue(log):
    await work(log, dead_letters="dead")
    for topic, said in ("videos", "no worker of queue q has read videos"), ("dead", "has the dead letters"):
        await log.append(topic, b"no job")
        with pytest.raises(InvalidRequest, match=said):
            await log.cancel_job("q", topic, 0, 0)
    assert [each.topic for each in (await log.describe_group("q")).partitions] == ["mails"]
    sent = await log.queue("videos", group="q").send(b"job", delay="1h")
    assert await log.cancel_job("q", *position(sent))


@with_log
async def test_a_redaction_ends_a_running_job_and_leaves_no_error_text(log):
    async with log.queue("mails", group="q", dead_letters="dead", max_attempts=1) as queue:
        sent = [await queue.send(b"secret") for _ in range(2)]
        await (await queue.next_job()).nack(reason="cannot send secret")
        running = await queue.next_job()
        for each in sent:
            await log.redact(*position(each))
        await until(lambda: running.is_lost)
    assert "secret" not in repr(await log.describe_group("q"))


@with_log
async def test_it_stays_delayed_in_a_shared_batch_that_is_divided(log):
    sender = log.queue("mails", group="q")
    await sender.send(b"first", delay="1h")
    settings = TopicSettings(
        max_record_bytes=200
    )  # behind the client's back, so the leader refuses the batch
    await log._connection.write(ConfigureTopicRequest(name="mails", settings=settings))
    sent = [sender.send(b"now"), sender.send(b"later", delay="1h"), sender.send(bytes(300))]
    now, later, large = await asyncio.gather(*sent, return_exceptions=True)
    assert (now.offset, later.offset, type(large)) == (1, 2, RecordTooLarge)
    assert await work(log) == [b"now"]


@with_log
async def test_a_transaction_sends_it_to_every_queue(log):
    async with log.transaction() as transaction:
        transaction.send("mails", b"now")
        transaction.send("mails", b"later", delay=dt.timedelta(seconds=30))
    for group in ("q", "other"):
        assert await work(log, group=group) == [b"now"]
    for group in ("q", "other"):
        assert await work(log, group=group, idle_ms=40_000) == [b"later"]


@with_log
async def test_its_header_has_no_effect_in_another_topic(log):
    await log.queue("mails", group="q").send(b"forwarded", delay="1h")
    await log.append("videos", b"forwarded", headers=(await log.read("mails", 0)).headers)
    await log.queue("videos", group="other").send(b"later", delay="1h")
    assert await work(log, "videos", group="other") == [b"forwarded"]


@with_log
async def test_a_sender_names_one_of_the_queues_topics(log):
    for topic, problem in ((None, "pass `topic`"), ("dead", "not one of the queue's topics")):
        with pytest.raises(UnknownOption, match=problem):
            await log.queue("mails", "vid*", group="q").send(b"x", topic=topic)
    assert await log.end_offsets("mails") == {0: 0}


@pytest.mark.usefixtures("small_limits")
@with_log
async def test_retries_block_no_other_job_and_keep_their_attempts(log):
    loop, failed_s, retried = asyncio.get_running_loop(), {}, []
    async with log.producer() as producer:
        await producer.send_many("mails", [b"limited", b"fine"] * 50)
    async with log.queue("mails", group="q", idle_ms=3_000) as queue:
        async for job in queue:
            if job.value == b"limited":
                failed_s[job.id] = loop.time()
                await job.nack(delay="60s")
            else:
                await job.ack()
        assert len(failed_s) == 50
        assert len(await log.peek_group("q", "delayed", max_records=100)) == 50
    await asyncio.sleep(70)
    assert (await log.describe_group("q")).lag == 50
    async with log.queue("mails", group="q", idle_ms=100) as queue:
        async for job in queue:
            assert (job.attempt, loop.time() - failed_s[job.id] >= 60) == (2, True)
            retried.append(job.id)
            await job.ack()
    assert sorted(retried) == sorted(failed_s)


@with_log
async def test_a_retry_can_wait_for_a_year(log):
    async with log.queue("mails", group="q") as queue:
        await queue.send(b"x")
        await (await queue.next_job()).nack(delay="365d")
    (waiting,) = await log.peek_group("q", "delayed")
    assert waiting.wait_ms > 364 * 86_400_000


@with_log
async def test_cancelling_the_job_of_a_transaction_says_what_creates_its_queue(log):
    async with log.transaction() as transaction:
        transaction.send("mails", b"later", delay="1h")
    with pytest.raises(UnknownGroup, match=r"queue\.send\(\).*a transaction does not"):
        await log.cancel_job("q", "mails", 0, 0)
    await work(log)
    assert await log.cancel_job("q", "mails", 0, 0)


@with_log
async def test_the_dead_letters_of_a_processor_are_not_reported_as_none(log):
    async def fail(record, results):
        raise ValueError("no address")

    await log.append("mails", b"a")
    await log.process("mails", group="p", handler=fail, attempts=1, dead_letters="dead", idle_ms=100)
    advice = r"not a queue.*process\(\).*dead_letters topic"
    with pytest.raises(InvalidRequest, match=advice):
        await log.peek_group("p", "dead")
    with pytest.raises(InvalidRequest, match=advice):
        await log.redrive_group("p")


@with_log
async def test_a_redrive_selects_by_key_or_position_and_outlives_the_record(log):
    async with log.queue("mails", group="q", dead_letters="dead", idle_ms=100) as queue:
        sent = [await queue.send(key, key) for key in (b"a", b"b", b"c", b"d")]
        async for job in queue:
            await job.term()
    assert [await log.redrive_group("q", key=b"c") for _ in range(2)] == [1, 0]
    assert await log.redrive_group("q", position=position(sent[1])) == 1
    assert await log.redrive_group("q", position=("dead", 0, 3)) == 1
    assert sorted(await work(log)) == [b"b", b"c", b"d"]
    await log.trim_topic("mails", "latest")
    assert sum(await asyncio.gather(*(log.redrive_group("q") for _ in range(3)))) == 1
    assert (await work(log), await work(log, group="other")) == ([b"a"], [])
    assert (await log.describe_group("q")).queue.dead == 0


@in_virtual_time
async def test_the_age_limit_of_the_log_spares_it_through_a_restart(tmp_path):
    settings = {"log.retention_age": "5s", "log.segment_entries": 8, "log.replay_bytes": "1KiB"}
    async with quorumlog.open_async(tmp_path, settings=settings) as log:
        await log.create_topic("mails")
        await work(log)
        await log.queue("mails", group="q").send(b"later", delay="100s")
        for _ in range(40):
            await log.append("mails", b"now")
        assert len(await work(log, idle_ms=30_000)) == 40
    async with quorumlog.open_async(tmp_path, settings=settings) as log:
        assert await work(log, idle_ms=110_000) == [b"later"]


@pytest.mark.slow
@pytest.mark.parametrize("how", ["copy", "restore"])
async def test_it_stays_delayed_in_a_copy_of_its_topic(tmp_path, how):
    async with quorumlog.open_async(tmp_path / "source") as source:
        await source.create_topic("old")
        for value, delay in ((b"before", None), (b"later", "1h"), (b"after", None)):
            await source.queue("old", group="q").send(value, delay=delay)
    async with quorumlog.open_async(tmp_path / "target") as log:
        if how == "copy":
            async with quorumlog.open_async(tmp_path / "source") as source:
                await Copier(source, log, CopyPlan("old", "mails"), pytest.fail).run()
        else:
            arguments = ["backup", "create", str(tmp_path / "backups"), "--data", str(tmp_path / "source")]
            assert await asyncio.to_thread(main, arguments) == 0
            backups = open_target(str(tmp_path / "backups"))
            (backup,) = all_backups(backups)
            await TopicRestorer(log, lambda *_: None).restore(backup, backups, "old", "mails", resumes=False)
        assert await work(log) == [b"before", b"after"]
        assert [each.record.value for each in await log.peek_group("q", "delayed")] == [b"later"]
