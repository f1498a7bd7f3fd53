"""The blocking client takes and acknowledges jobs, and tells positions, in the caller's thread."""

from __future__ import annotations

import sys
import threading
import time

import pytest

import quorumlog
from quorumlog.client import ClientClosed, InvalidRequest
from quorumlog.client.base.loop_thread import LoopThread
from quorumlog.client.queue import jobs
from tests.support.waiting import UNIT_S

COUNT = 2000
VALUES = [b"%d" % number for number in range(COUNT)]


@pytest.fixture
def log(tmp_path):
    with quorumlog.open(tmp_path / "log") as opened:
        opened.create_topic("jobs")
        with opened.producer() as producer:
            producer.send_many("jobs", VALUES)
        yield opened


@pytest.fixture
def crossings(monkeypatch):
    """The calls that wait for the event loop."""
    calls, wait = [], LoopThread._result_of
    monkeypatch.setattr(LoopThread, "_result_of", lambda *given: calls.append(1) or wait(*given))
    monkeypatch.setattr(jobs, "_STALE_S", 60.0)  # on a slow machine, too
    monkeypatch.setattr(jobs, "_KEEP_S", 60.0)
    return calls


def test_most_jobs_need_no_loop_and_closing_commits_them_all(log, crossings):
    seen = []
    with log.queue("jobs", group="mail") as queue:
        while len(seen) < COUNT:
            job = queue.next_job()
            seen.append(job.value)
            job.ack_nowait()
    assert len(crossings) < COUNT / 2
    assert sorted(seen) == sorted(VALUES)
    assert log.describe_group("mail").lag == 0


def test_an_acknowledgement_arrives_without_another_call(log):
    with log.queue("jobs", group="mail", concurrency=5) as queue:
        for job in [queue.next_job() for _ in range(5)]:
            job.ack_nowait()
        deadline = time.monotonic() + 20 * UNIT_S
        while log.describe_group("mail").lag != COUNT - 5:
            assert time.monotonic() < deadline


def test_a_job_is_settled_at_once_and_only_once(log):
    with log.queue("jobs", group="mail") as queue:
        job = queue.next_job()
        job.ack_nowait()
        assert job.is_settled
        with pytest.raises(InvalidRequest, match="already acknowledged or rejected"):
            job.ack_nowait()


def test_an_error_fails_only_the_job_that_is_not_acknowledged(log):
    log.create_topic("dead")

    def work():
        with log.queue("jobs", group="mail", max_attempts=1, dead_letters="dead") as queue:
            for _ in range(200):
                queue.next_job().ack_nowait()
            raise ValueError(queue.next_job().value.decode())

    with pytest.raises(ValueError, match=r"\d+") as caught:
        work()
    deadline = time.monotonic() + 20 * UNIT_S
    while log.describe_group("mail").lag != COUNT - 201:
        assert time.monotonic() < deadline
    assert [each.value.decode() for each in log.consumer("dead", end="latest")] == [str(caught.value)]


def test_a_closed_queue_gives_no_job_that_it_had_fetched(log):
    with log.queue("jobs", group="mail", concurrency=50) as queue:
        job = queue.next_job()
        queue.close()
        with pytest.raises(ClientClosed):
            queue.next_job()
        assert job.ack()


@pytest.mark.slow
def test_threads_and_members_never_get_the_same_job(log, monkeypatch):
    monkeypatch.setattr(jobs, "_KEEP_S", 0.0)  # every check gives back the jobs that are not taken
    seen, interval_s = [], sys.getswitchinterval()

    def work(queue):
        for job in queue:
            seen.append(job.value)
            job.ack_nowait()

    sys.setswitchinterval(1e-5)
    try:
        with (
            log.queue("jobs", group="mail", idle_ms=300) as one,
            log.queue("jobs", group="mail", idle_ms=300) as other,
        ):
            threads = [threading.Thread(target=work, args=(each,)) for each in (one, one, one, other)]
            for thread in threads:
                thread.start()
            for thread in threads:
                thread.join()
    finally:
        sys.setswitchinterval(interval_s)
    assert sorted(seen) == sorted(VALUES)


def test_the_position_follows_each_record_and_a_seek(log, crossings):
    with log.consumer("jobs") as consumer:
        for _ in range(COUNT):
            assert consumer.getone().offset + 1 == consumer.position("jobs", 0)
        assert len(crossings) < COUNT / 2
        consumer.seek("jobs", 0, 10)
        consumer.getone()
        consumer.seek("jobs", 0, 5)
        assert consumer.position("jobs", 0) == 5
        consumer.getone()
    with pytest.raises(ClientClosed):
        consumer.position("jobs", 0)
