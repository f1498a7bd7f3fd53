"""A debugger, tracer or profiler changes no result, wherever it lets another thread run."""

# ruff: noqa: B023 - each function is called in the turn of the loop that defines it

from __future__ import annotations

import itertools
import threading
import weakref
from collections.abc import Callable, Iterator
from contextlib import ExitStack, suppress
from functools import partial
from pathlib import Path
from typing import Any

import pytest

import quorumlog
from quorumlog.client import AlreadyDone, Client, Consumer, TopicPartition, UnknownTopic
from quorumlog.client.base.callback_lock import lock_of
from quorumlog.client.base.callback_thread import CallbackThread
from quorumlog.client.base.loop_thread import LoopThread
from quorumlog.client.producer.batch import Batch
from quorumlog.client.producer.deliveries import Delivery
from quorumlog.client.queue import jobs
from quorumlog.proto import batch_pb2
from tests.support.held_loop import loop_held
from tests.support.switches import switches
from tests.support.waiting import UNIT_S

COUNT = 1000
PARTITION = TopicPartition("t", 0)
READING = "client/sync.py", "consumer/handover.py"
WAIT_MS = int(20_000 * UNIT_S)


@pytest.fixture
def log(tmp_path: Path) -> Iterator[Client]:
    with quorumlog.open(tmp_path / "log") as opened:
        opened.create_topic("t")
        yield opened


def fill(log: Client, max_batch_size: int = 100_000, count: int = COUNT) -> None:
    with log.producer(max_batch_size=max_batch_size) as producer:
        producer.send_many("t", [b"v"] * count)


def on_loop(function: Callable[[], Any]) -> Any:
    async def call() -> Any:
        return function()

    return LoopThread.shared().call(call)


def one(consumer: Consumer) -> list[int]:
    return [next(consumer).offset]


def several(consumer: Consumer) -> list[int]:
    return [record.offset for record in consumer.getmany(WAIT_MS, 2)]


def batch(consumer: Consumer) -> list[int]:
    return list(consumer.getbatch(WAIT_MS).offsets)


@pytest.mark.parametrize(
    ("read", "other"),
    [*itertools.product((one, several), repeat=2), pytest.param(batch, batch, marks=pytest.mark.slow)],
)
def test_each_record_of_a_shared_consumer_goes_to_one_thread(log, read, other):
    fill(log, 1 if read is batch else 100_000)
    with log.consumer("t") as consumer:
        seen = read(consumer)
        for switch in switches(*READING):
            seen.extend(switch.run(partial(read, consumer), lambda: seen.extend(other(consumer))))
    assert sorted(seen) == list(range(len(seen)))


@pytest.mark.parametrize("read", [one, several])
def test_a_group_never_commits_the_record_that_a_thread_is_taking(log, read):
    fill(log)
    with log.consumer("t", group="g") as consumer:
        one(consumer)
        done, processed = partial(consumer._consumer._group._reading.done, [PARTITION]), []
        for switch in switches(*READING):
            taken = switch.run(partial(read, consumer), lambda: processed.append(on_loop(done)[PARTITION]))
            assert max(processed) <= taken[0] == on_loop(done)[PARTITION]
        consumer.commit()


def test_a_partition_is_paused_after_the_last_record_that_a_thread_took(log):
    fill(log, count=3)
    with log.consumer("t") as consumer:
        core = consumer._consumer._core

        def take() -> None:
            if core.handover.records:
                seen.extend(one(consumer))

        for switch in switches("consumer/core.py", functions=("_rewind",)):
            consumer.seek("t", 0, 0)
            consumer.resume()
            seen = one(consumer)
            on_loop(lambda: switch.run(partial(core.pause, PARTITION), take))
            assert consumer.position("t", 0) == len(seen)


def test_a_thread_is_not_told_that_nothing_is_left_because_another_emptied_the_queue(log):
    fill(log, count=2 * COUNT)  # more than is queued at once
    with log.consumer("t") as consumer:
        several(consumer)
        core = consumer._consumer._core

        def take_all() -> None:
            while core.handover.records:
                next(consumer)

        for switch in switches("consumer/core.py", functions=("hand_over",)):
            take_all()
            assert on_loop(lambda: switch.run(partial(core.hand_over, 1), take_all))


@pytest.mark.slow
@pytest.mark.parametrize("other", ["loop", "thread"])
def test_an_outbox_stores_every_row_that_it_has_accepted(log, other):
    accepted, marks = [], itertools.count(1)

    def submit(mark: int) -> None:
        with suppress(AlreadyDone):  # the other thread was first, with a higher mark
            outbox.submit("t", b"%d" % mark, mark=mark)
            accepted.append(mark)

    def meanwhile() -> None:
        if other == "thread":
            submit(next(marks))
        holding.close()
        outbox.flush()

    with log.outbox("relay") as outbox:
        for switch in switches("transaction/outbox.py", functions=("_add", "add")):
            with ExitStack() as holding:
                # The loop has begun a transaction with this row, and has yet to send it.
                accepted.append(first := next(marks))
                holding.enter_context(
                    loop_held(lambda: outbox._outbox.submit("t", b"%d" % first, mark=first))
                )
                switch.run(partial(submit, next(marks)), meanwhile)
            outbox.flush()
    assert [int(record.value) for record in log.consumer("t", end="latest")] == sorted(accepted)


@pytest.fixture
def queue(log, monkeypatch):
    """A worker that has prefetched enough jobs for its threads to take them without the loop."""
    monkeypatch.setattr(jobs, "_STALE_S", 60.0)
    monkeypatch.setattr(jobs, "_KEEP_S", 60.0)
    fill(log)
    with log.queue("t", group="g", concurrency=500) as opened:
        opened.next_job().ack()
        yield opened


def test_each_job_goes_to_one_thread_and_frees_its_buffer_space(queue):
    seen = []
    for switch in switches("queue/jobs.py"):
        seen.append(switch.run(queue.next_job, lambda: seen.append(queue.next_job())))
    assert sorted(job.record.offset for job in seen) == list(range(1, len(seen) + 1))
    held = queue._queue._membership.holdings
    on_loop(held.take)
    assert held._ready_bytes == len(held._ready)  # each has one byte


def test_an_acknowledgement_from_a_thread_always_wakes_the_loop(queue):
    held = queue._queue._membership.holdings

    def let_the_loop_run() -> None:
        holding.close()
        on_loop(lambda: None)

    for switch in switches("queue/jobs.py"):
        first, second = queue.next_job(), queue.next_job()
        with ExitStack() as holding:
            holding.enter_context(loop_held())
            first.ack_nowait()
            switch.run(second.ack_nowait, let_the_loop_run)
        assert not on_loop(lambda: len(held._acknowledged))


def test_a_failed_batch_counts_every_thread_that_has_seen_its_error():
    def see_error(position: int) -> None:
        with pytest.raises(UnknownTopic):
            Delivery(failed, position).result()

    for switch in switches("producer/deliveries.py", "producer/batch.py"):
        failed = Batch.of_values("t", 0, 0.0, batch_pb2.CODEC_NONE, [b"0", b"1"], 2, 0)
        failed.finish(None, UnknownTopic("t"))
        switch.run(partial(see_error, 0), partial(see_error, 1))
        assert failed.told == 1 + switch.has_happened  # else flush() would raise it again


def test_the_backlog_of_callbacks_counts_those_of_every_thread():
    for switch in switches("base/callback_thread.py"):
        thread = CallbackThread("test")
        thread._serving.acquire()  # so that no thread starts
        submit = partial(thread.submit, lambda: None)
        switch.run(submit, submit)
        thread._serving.release()
        thread._serve(0.0)
        assert not thread.backlog


def test_two_threads_get_the_same_lock_for_a_serializer():
    for switch in switches("base/callback_lock.py"):
        locks, others = {id(fill): weakref.ref(threading.RLock())}, []  # its last lock has just been freed
        lock = switch.run(partial(lock_of, fill, locks), lambda: others.append(lock_of(fill, locks)))
        assert all(other is lock for other in others)
