"""Seeks, trims and cancellations of waiting jobs, also at feature level 8 and after it has risen."""

import asyncio
import time

import pytest

from quorumlog.client import AsyncClient, InvalidRequest, UnknownOption, Unsupported
from quorumlog.copying.copier import Copier, CopyPlan, CopyRefused
from quorumlog.node.machine.feature_level import NEWEST_LEVEL, FeatureLevel
from quorumlog.node.machine.group import settled
from quorumlog.node.service.group.queue import queue_partition, scheduler, timer_lanes
from quorumlog.node.service.group.queue.deletions import Deletions
from tests.support.waiting import eventually

pytestmark = pytest.mark.slow
TOPIC, QUEUE = "mails", "mailer"
at_level_8 = pytest.mark.simulated(level=8)


@pytest.fixture
def client(cluster):
    (client := cluster.client()).create_topic(TOPIC)
    return client


def work(client, seconds=0.5, **options):
    """Return the values of the jobs that arrive, until none has for so long."""
    with client.queue(TOPIC, group=QUEUE, idle_ms=int(1000 * seconds), **options) as queue:
        return [job.value for job in queue if job.ack()]


def wait_for_a_delay_and_a_retry(client):
    """Leave two jobs that wait for 8 s, and a completed one after them. Return the position of the first."""
    with client.queue(TOPIC, group=QUEUE) as queue:
        delayed = queue.send(b"delayed", delay="8s")
        queue.send(b"retried")
        queue.send(b"done")
        for job in queue.next_job(), queue.next_job():
            assert job.nack("8s") if job.value == b"retried" else job.ack()
    return delayed.topic, delayed.partition, delayed.offset


def cancel(client, offset):
    return client.cancel_job(QUEUE, TOPIC, 0, offset)


@pytest.mark.parametrize("offset", [0, 1])
def test_a_backward_seek_keeps_them(client, offset):
    wait_for_a_delay_and_a_retry(client)
    client.seek_group(QUEUE, offset)
    assert sorted(work(client)) == [b"done", b"retried"]
    assert work(client, 9) == [b"delayed"]


MOVES = {
    "seek": lambda client, **choice: client.seek_group(QUEUE, "latest", **choice),
    "seek to an offset": lambda client, **choice: client.seek_group(QUEUE, {(TOPIC, 0): 3}, **choice),
    "trim": lambda client, **choice: client.trim_topic(TOPIC, "latest", **choice),
    "trim by a plan": lambda client, **choice: client.trim_topic(
        TOPIC, client.trim_topic(TOPIC, 3, dry_run=True), **choice
    ),
}


@pytest.mark.parametrize("choice", ["keep", "drop"])
@pytest.mark.parametrize("move", MOVES)
def test_a_forward_move_counts_them_and_needs_a_choice(client, move, choice):
    wait_for_a_delay_and_a_retry(client)
    with pytest.raises(InvalidRequest, match=r'2 jobs of queue mailer .*"drop".*"keep"'):
        MOVES[move](client)
    with pytest.raises(UnknownOption, match="waiting_jobs"):
        MOVES[move](client, waiting_jobs=True)
    assert (client.beginning_offsets(TOPIC), client.describe_group(QUEUE).queue.delayed) == ({0: 0}, 2)
    MOVES[move](client, waiting_jobs=choice)
    assert work(client) == []
    assert sorted(work(client, 9)) == ([b"delayed", b"retried"] if choice == "keep" else [])
    assert (client.describe_group(QUEUE).lag, client.describe_group(QUEUE).queue.delayed) == (0, 0)


def test_the_preview_of_a_trim_counts_those_that_it_would_drop(client):
    wait_for_a_delay_and_a_retry(client)
    for _ in range(2):  # the second time, they are before the start
        assert [client.trim_topic(TOPIC, end, dry_run=True).waiting_jobs for end in range(4)] == [0, 1, 2, 2]
        client.trim_topic(TOPIC, 3, waiting_jobs="keep")
    client.trim_topic(TOPIC, 1, waiting_jobs="drop")
    assert work(client, 9) == [b"retried"]


def test_a_later_leader_tells_of_every_deleted_job_around_a_spared_one(cluster, client):
    work(client)
    sender = client.queue(TOPIC, group=QUEUE)
    for delay in ("0s", "1h", "0s", "1h", "1h"):
        sender.send(b"", delay=delay)
    client.trim_topic(TOPIC, 3, waiting_jobs="keep")
    client.seek_group(QUEUE, "earliest")
    client.transfer_leadership()
    gaps = []
    work(client, on_gap=lambda *gap: gaps.append(gap))
    assert gaps == [((TOPIC, 0), 0, 3)]


def test_a_replay_runs_a_cancelled_job_once_and_on_time(client):
    sent_s = time.monotonic()
    client.queue(TOPIC, group=QUEUE).send(b"delayed", delay="8s")
    time.sleep(1)
    assert cancel(client, 0)
    client.seek_group(QUEUE, "earliest")
    with client.queue(TOPIC, group=QUEUE) as queue:
        assert queue.next_job().ack()
    assert 8 <= time.monotonic() - sent_s < 9
    assert work(client, 9) == []


def test_a_queue_that_starts_at_the_end_gets_what_it_has_sent(client):
    client.append(TOPIC, b"history")
    client.queue(TOPIC, group=QUEUE, start="latest").send(b"delayed", delay="2s")
    eventually(lambda: client.describe_group(QUEUE).queue.delayed == 1)
    assert work(client, 3, start="latest") == [b"delayed"]


@pytest.mark.parametrize("skip", ["worker", "seek", "another sender"])
def test_a_first_offset_skips_only_the_jobs_that_do_not_wait(client, skip, monkeypatch):
    monkeypatch.setattr(scheduler, "TIMERS_MAX", 2)
    client.append(TOPIC, b"history")
    sent_s, queue = time.monotonic(), client.queue(TOPIC, group=QUEUE)
    queue.send(b"overdue", delay="1s")
    client.queue(TOPIC, group="other").send(b"foreign", delay="8s")
    for value in b"first", b"cancelled":
        queue.send(value, delay="8s")
    with client.transaction() as transaction:
        transaction.send(TOPIC, b"second", delay="8s")
    time.sleep(2)
    if skip == "seek":
        client.seek_group(QUEUE, "latest", topics=[TOPIC])
    elif skip == "another sender":
        client.configure_group(QUEUE, start="latest")
        client.queue(TOPIC, group=QUEUE).send(b"later", delay="1h")
    assert work(client, start="latest") == []
    client.transfer_leadership()
    assert cancel(client, 4)
    with client.queue(TOPIC, group=QUEUE) as queue:
        assert (job := queue.next_job()).ack()
    assert 8 <= time.monotonic() - sent_s < 10
    assert [job.value, *work(client, 9)] == [b"first", b"second"]


def test_the_next_leader_continues_the_search_for_skipped_jobs(cluster, client, monkeypatch):
    client.append(TOPIC, b"history")
    client.queue(TOPIC, group=QUEUE).send(b"delayed", delay="2s")
    with monkeypatch.context() as patch:
        patch.setattr(scheduler.JobScheduler, "_search_skipped", lambda *_: asyncio.sleep(0.1))
        with client.queue(TOPIC, group=QUEUE, start="latest"):
            eventually(lambda: client.describe_group(QUEUE).offsets == {(TOPIC, 0): 2})
        for node_id in cluster.node_ids:
            cluster.stop(node_id)
    time.sleep(5)
    cluster.start()
    assert work(client, 5) == [b"delayed"]


def test_retention_spares_the_job_of_a_queue_without_a_worker_beside_another_queue(client):
    client.append(TOPIC, b"history")
    client.queue(TOPIC, group="late").send(b"delayed", delay="20s")
    client.append(TOPIC, b"last")
    assert work(client) == [b"history", b"last"]
    client.alter_topic(TOPIC, retention="1s")
    time.sleep(5)
    with pytest.raises(InvalidRequest, match="start a worker first"):
        client.trim_topic(TOPIC, 3)
    with client.queue(TOPIC, group="late", start="latest", idle_ms=20_000) as queue:
        assert [job.value for job in queue if job.ack()] == [b"delayed"]


def test_a_delayed_job_is_listed_as_soon_as_it_is_sent(client):
    client.queue(TOPIC, group=QUEUE).send(b"delayed", delay="1h")
    assert [each.record.value for each in client.peek_group(QUEUE, "delayed")] == [b"delayed"]


def test_a_refusal_counts_the_jobs_of_all_partitions(client):
    client.add_partitions(TOPIC, 3)
    for number in range(9):
        client.queue(TOPIC, group=QUEUE).send(b"", b"%d" % number, delay="1h")
    with pytest.raises(InvalidRequest, match="9 jobs"):
        client.seek_group(QUEUE, "latest")


async def test_a_copy_stops_at_jobs_that_only_their_queue_can_read(cluster):
    async with AsyncClient(cluster.servers) as client:
        await client.create_topic(TOPIC)
        await client.queue(TOPIC, group=QUEUE).send(b"delayed", delay="1h")
        await client.trim_topic(TOPIC, "latest", waiting_jobs="keep")
        with pytest.raises(CopyRefused, match="1 waiting job"):
            await Copier(client, client, CopyPlan(TOPIC, "copy"), pytest.fail).run()
        warnings = []
        await Copier(client, client, CopyPlan(TOPIC, "copy", skip_missing=True), warnings.append).run()
        assert "1 waiting job" in warnings[0]


def test_a_seek_before_the_first_worker_says_why_it_has_no_offsets(client):
    client.append(TOPIC, b"earlier")
    client.queue(TOPIC, group=QUEUE).send(b"delayed", delay="1h")
    with pytest.raises(InvalidRequest, match=f"no offsets to reset for group {QUEUE}") as refused:
        client.seek_group(QUEUE, "latest")
    assert "worker" in refused.value.hint


def test_a_refusal_counts_one_job_in_the_singular(client):
    client.queue(TOPIC, group=QUEUE).send(b"delayed", delay="1h")
    with pytest.raises(InvalidRequest, match=r"1 job of queue .* waits to run"):
        client.seek_group(QUEUE, "latest")


def test_a_trim_does_not_delete_a_delayed_job_that_no_queue_knows_yet(client):
    with client.transaction() as transaction:
        transaction.send(TOPIC, b"delayed", delay="3s")
    with pytest.raises(InvalidRequest, match="start a worker first"):
        client.trim_topic(TOPIC, "latest")
    assert work(client, 4) == [b"delayed"]


def test_a_cancellation_tells_the_truth_after_a_lost_response(cluster, client):
    async def heal():
        await asyncio.sleep(1)
        cluster.heal()

    wait_for_a_delay_and_a_retry(client)
    for offset, is_cancelled in enumerate([True, True, False]):
        cluster.lose_responses()
        cluster.begin(heal())
        assert cancel(client, offset) is is_cancelled
        assert not cancel(client, offset)
    assert work(client, 9) == []


def test_a_cancellation_reads_no_timer(client, monkeypatch):
    with client.transaction() as transaction:
        for _ in range(600):
            transaction.send(TOPIC, b"", delay="1h")
    work(client)
    monkeypatch.delattr(timer_lanes.TimerLanes, "read")
    assert [cancel(client, 599), cancel(client, 599)] == [True, False]
    assert client.describe_group(QUEUE).queue.delayed == 599


def test_any_number_of_cancelled_and_delayed_jobs_may_be_scattered_over_a_backlog(
    cluster, client, monkeypatch
):
    monkeypatch.setattr(settled, "FEW_RUNS", 2)
    monkeypatch.setattr(queue_partition, "MAX_SETTLED", 16)
    monkeypatch.setattr(queue_partition, "READ_AHEAD", 4)
    work(client)
    with client.transaction() as transaction:
        for number in range(120):
            transaction.send(TOPIC, b"%d" % number, delay="6s" if number % 4 == 1 else None)
    assert all(cancel(client, offset) for offset in reversed(range(3, 120, 4)))
    cluster.kill(cluster.wait_leader())
    eventually(lambda: client.describe_group(QUEUE, consistency="linearizable").queue.delayed == 30)
    assert client.describe_group(QUEUE).lag == 60
    assert sorted(map(int, work(client))) == [*range(0, 120, 2)]
    assert sorted(map(int, work(client, 7))) == [*range(1, 120, 4)]


def test_due_jobs_and_new_ones_take_turns(client):
    work(client)
    with client.transaction() as transaction:
        for value, delay in 60 * [(b"due", "1s")] + 60 * [(b"new", None)]:
            transaction.send(TOPIC, value, delay=delay)
    time.sleep(3)
    assert 15 <= work(client)[:60].count(b"due") <= 45


async def test_due_jobs_that_run_keep_no_other_one_waiting(cluster, monkeypatch):
    monkeypatch.setattr(scheduler, "REOPENED_MAX", 4)
    monkeypatch.setattr(timer_lanes, "_READ_BYTES", 1)
    topic = cluster.topic()
    async with (
        AsyncClient(cluster.servers) as client,
        client.queue(topic, group=QUEUE, concurrency=20) as queue,
    ):
        for _ in range(20):
            await queue.send(b"long", delay="1s")
            await asyncio.sleep(0.05)
        async with asyncio.timeout(5):
            running = [await queue.next_job() for _ in range(20)]
        for job in running:
            assert await job.ack()


@at_level_8
@pytest.mark.parametrize("move", [*MOVES, "seek back"])
def test_at_level_8_a_move_that_would_end_them_is_refused(client, move):
    wait_for_a_delay_and_a_retry(client)
    with pytest.raises(InvalidRequest, match="feature level 9"):
        MOVES[move](client) if move in MOVES else client.seek_group(QUEUE, 1)
    assert cancel(client, 1)
    assert work(client, 9) == [b"delayed"]


@at_level_8
@pytest.mark.parametrize("move", MOVES)
def test_at_level_8_the_client_does_not_rely_on_the_leader_to_keep_them(client, move, monkeypatch):
    wait_for_a_delay_and_a_retry(client)
    monkeypatch.setattr(Deletions, "confirm", lambda *_: asyncio.sleep(0))  # as in the last release
    with pytest.raises(Unsupported, match="feature level 9"):
        MOVES[move](client, waiting_jobs="keep")


@at_level_8
@pytest.mark.parametrize("move", MOVES)
def test_at_level_8_they_can_be_dropped(client, move):
    wait_for_a_delay_and_a_retry(client)
    MOVES[move](client, waiting_jobs="drop")
    assert work(client, 9) == []


def raise_level(cluster):
    for node_id in cluster.node_ids:
        (node := cluster.node(node_id)).newest_level = NEWEST_LEVEL
        cluster.stop(node_id)
        cluster.start(node_id)
        assert node.machine.parts[FeatureLevel].newest == NEWEST_LEVEL
    cluster.wait_caught_up()
    assert cluster.client().upgrade() == NEWEST_LEVEL


@at_level_8
def test_the_timers_of_level_8_are_listed_when_the_level_rises(cluster, client):
    client.alter_topic(TOPIC, retention="1h")
    queue = client.queue(TOPIC, group=QUEUE)
    for value, delay in (b"cancelled", "15s"), (b"kept", "15s"), (b"cancelled later", "15s"), (b"due", "1s"):
        queue.send(value, delay=delay)
    time.sleep(2)
    assert cancel(client, 0)
    with pytest.raises(InvalidRequest, match="before it is due"):
        queue.send(b"refused", delay="2h")
    raise_level(cluster)
    assert [cancel(client, 0), cancel(client, 2)] == [False, True]
    client.seek_group(QUEUE, "latest", waiting_jobs="keep")
    assert client.describe_group(QUEUE).queue.delayed == 1
    assert work(client, 15) == [b"due", b"kept"]
    queue.send(b"accepted", delay="2h")
