"""Hidden jobs during a rolling upgrade from level 7. tests/compat/golden has those of stored data."""

import asyncio
from contextlib import asynccontextmanager
from unittest.mock import patch

import pytest

import quorumlog
from quorumlog.client import Unsupported
from quorumlog.client.connection.delay_rules import DelayRules
from quorumlog.node.machine.reserved_topics import hidden_jobs_of
from quorumlog.node.service.group.queue.dispatcher import Job
from quorumlog.node.service.group.queue.queue_partition import Range
from quorumlog.node.service.group.queue.timer_lanes import Timer, TimerLanes, part_of
from quorumlog.proto import service_pb2
from quorumlog.proto.delays import EXPIRES_HEADER
from tests.support.embedded.cleaning import group_of
from tests.support.embedded.queues import with_log, work
from tests.support.hidden_jobs import TIMESTAMP_MS, create_hidden_topic, send_hidden
from tests.support.older_level import older_level
from tests.support.virtual_time import in_virtual_time


@asynccontextmanager
async def at_level(level, path, **limits):
    with older_level(level):
        async with quorumlog.open_async(path) as log:
            await log.create_topic("mails", **limits)
            yield log


async def send(log, value, delay_ms, topic="mails", **options):
    hidden = await create_hidden_topic(log, group_of(log), "q")
    await send_hidden(log, hidden, topic, value, delay_ms=delay_ms, **options)


@pytest.mark.parametrize("start", ["earliest", "latest"])
@pytest.mark.parametrize("level", [8, 9])
@in_virtual_time
async def test_it_runs_once_and_on_time(tmp_path, level, start):
    now_s = asyncio.get_running_loop().time
    async with at_level(level, tmp_path) as log:
        await send(log, b"due before the first worker", 100)
        await asyncio.sleep(5)
        due_s = now_s() + 20
        await send(log, b"later", 20_000, headers=[("a", b"b")])
        await log.configure_group("q", start=start)
        async with log.queue("mails", group="q", idle_ms=40_000) as queue:
            ran = [(job, now_s()) async for job in queue if await job.ack()]
        (first, _), (later, ran_s) = ran
        assert (first.value, later.value) == (b"due before the first worker", b"later")
        assert (later.headers, later.record.timestamp_ms) == ((("a", b"b"),), TIMESTAMP_MS)
        assert due_s <= ran_s <= due_s + 2.5
        assert await work(log, group="other") == []


@with_log
async def test_it_expires_by_the_clock_of_the_cluster(log):
    await work(log)
    for value, lifetime_ms in (b"stale", 10_000), (b"fresh", 1_000_000):
        until_ms = group_of(log).consensus.cluster_time_ms + lifetime_ms
        await send(log, value, 5_000, headers=[(EXPIRES_HEADER, b"%d" % until_ms)])
    await asyncio.sleep(30)
    assert await work(log) == [b"fresh"]


@with_log
async def test_one_that_cannot_move_holds_back_no_other(log):
    await work(log)
    for topic in ("videos", "deleted", "mails"):
        await send(log, topic.encode(), 100, topic)
    assert await work(log, idle_ms=3_000) == [b"mails"]
    assert (await log.describe_group("q")).queue.delayed == 2
    assert [each.record.topic for each in await log.peek_group("q", "delayed")] == ["videos", "deleted"]
    assert await work(log, "videos") == [b"videos"]


@in_virtual_time
async def test_it_replaces_no_value_of_a_compacted_topic_below_level_9(tmp_path):
    async with at_level(8, tmp_path, cleanup="compact") as log:
        await send(log, b"job", 100, key=b"ada")
        await log.append("mails", b"value", key=b"ada")
        assert await work(log, idle_ms=3_000) == [b"value"]
    async with quorumlog.open_async(tmp_path) as log:
        assert await work(log, idle_ms=3_000) == [b"job"]
        assert [each.value for each in await log.read_key("mails", b"ada")] == [b"value"]


@with_log
async def test_a_worker_finishes_one_that_it_has_from_an_older_leader(log):
    machine, manager = group_of(log).machine, log._node._parts.services.queues._manager
    await send(log, b"running", 0, "videos")
    async with log.queue("mails", group="q") as queue:
        await queue.send(b"joins")
        await (await queue.next_job()).ack()
        group = machine.groups.named("q")
        (member_id,), place = group.members, (max(group.topics), 0)
        dispatcher, now_s = manager.dispatcher(group.group_id)
        held = Job(member_id, place, dispatcher.granted_at(place), Range(0, 1, 1))
        assert list(dispatcher.held(member_id, [held], now_s)) == []
        assert await work(log, "videos", idle_ms=3_000) == []
    assert await work(log, "videos", idle_ms=3_000) == [b"running"]  # its worker has left


@with_log
async def test_one_that_an_older_leader_has_given_a_timer_keeps_its_attempts(log):
    await send(log, b"failed", 0)
    await asyncio.sleep(1)
    group = group_of(log).machine.groups.named("q")
    lanes = TimerLanes(group_of(log), group, hidden_jobs_of(group, group_of(log).machine.topics))
    timer = Timer(0, 0, lanes.ownership.granted_at[0], attempts=3, ready_ms=0, wait_ms=100)
    part_of(move := lanes.move(), 0, timer.granted_at).parked.append(0)
    await lanes.commit(move, [timer])
    async with log.queue("mails", group="q", idle_ms=3_000) as queue:
        assert [(job.value, job.attempt) async for job in queue if await job.ack()] == [(b"failed", 4)]


@with_log
async def test_no_client_is_told_to_send_another(log):
    with pytest.raises(Unsupported, match="a record of its own topic"):
        await log._connection.write(service_pb2.OpenDelaysRequest(group="q"))


@with_log
async def test_a_cluster_at_level_7_gets_no_delay_that_it_would_ignore_or_cut(log):
    async def status(_request, **_options):
        return service_pb2.StatusResponse(feature_level=7)

    with patch.object(log._connection, "delays", DelayRules(status)):
        async with log.queue("mails", group="q") as queue:
            await queue.send(b"now")
            job = await queue.next_job()
            for call in queue.send(b"later", delay="1h"), job.nack(delay="90d"), log.redrive_group("q"):
                with pytest.raises(Unsupported, match="requires feature level 8"):
                    await call
            assert await job.nack(delay="49d")
    assert await log.end_offsets("mails") == {0: 1}
