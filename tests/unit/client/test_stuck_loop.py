"""Blocking calls end by their deadline while the event loop is stuck, and say what may have happened."""

import asyncio
from concurrent.futures import ThreadPoolExecutor
from contextlib import suppress

import pytest

import quorumlog
from quorumlog.client import ClientClosed, DeliveryFailed, DeliveryTimeout, OutcomeUnknown, Timeout, sync
from quorumlog.client.base import loop_thread
from quorumlog.client.base.loop_thread import LoopThread
from quorumlog.client.base.wait_limit import WaitLimit
from tests.support.held_loop import loop_held
from tests.support.waiting import UNIT_S, eventually

pytestmark = pytest.mark.slow


@pytest.fixture
def log(tmp_path):
    with quorumlog.open(tmp_path / "log") as opened:
        opened.create_topic("t")
        yield opened


def failures(*calls):
    """Make the calls at once while the loop is stuck, with the shortest request timeout."""
    with ThreadPoolExecutor(len(calls)) as pool, pytest.MonkeyPatch.context() as patch, loop_held():
        patch.setattr(loop_thread, "_RECHECK_S", 0.01)
        patch.setattr(sync, "_timeout_ms", lambda *_: 1)
        errors = [each.exception() for each in list(map(pool.submit, calls))]
    return {(type(error), error.outcome_unknown) for error in errors}


def stored(log):
    with log.consumer("t", end="latest") as consumer:
        return [record.value for record in consumer]


def test_reads_time_out_and_writes_have_an_unknown_outcome(log, distant):
    with log.consumer("t") as consumer, log.queue("t", group="g") as queue:
        queue.send(b"job")
        job = next(queue)
        unconnected = quorumlog.Client(distant.nodes["n1"].address)
        assert failures(log.list_topics, consumer.getmany, unconnected.connect) == {(Timeout, False)}
        assert failures(job.ack, lambda: log.create_topic("u"), consumer.close) == {(OutcomeUnknown, True)}
        eventually(lambda: consumer._consumer._closed, "close() takes effect")


def test_no_record_is_dropped_in_silence(log):
    reported = []
    producer = log.producer(
        delivery_timeout_ms=int(3000 * UNIT_S), on_delivery=lambda *each: reported.append(each)
    )
    producer.send("t", b"first")

    def flush():
        producer.submit("t", b"flushed")
        assert producer.pending
        producer.flush(1)

    assert failures(
        flush,
        lambda: producer.send("t", b"sent"),
        lambda: producer.submit("t", b"awaited").result(),
        lambda: producer.send_many("t", [b"never accepted"]),
    ) == {(DeliveryTimeout, True)}
    eventually(lambda: len(reported) == 4, "each accepted record has an outcome")
    with suppress(DeliveryFailed):  # of those that have expired
        producer.close()


def test_an_outbox_skips_no_row(log):
    with log.outbox("relay") as outbox:
        assert failures(lambda: outbox.send("t", b"1", mark=1)) == {(OutcomeUnknown, True)}
        outbox.send("t", b"2", mark=2)
    assert stored(log) == [b"1", b"2"]


async def test_the_outcome_of_a_transaction_waits_for_a_commit_in_flight(tmp_path):
    async with quorumlog.open_async(tmp_path / "log") as log:
        await log.create_topic("t")
        transaction = log.transaction()
        transaction.send("t", b"value")
        _, is_applied = await asyncio.gather(transaction.__aexit__(None, None, None), transaction.outcome())
        assert is_applied


def test_a_call_without_a_deadline_outlasts_a_stall(log):
    with ThreadPoolExecutor(1) as pool, log.consumer("t") as consumer, log.producer() as producer:
        waiting = pool.submit(next, consumer)
        assert failures(log.list_topics) == {(Timeout, False)}
        producer.send("t", b"value")
        assert waiting.result().value == b"value"


@pytest.mark.long
def test_a_loop_that_responds_ends_the_call_itself():
    assert LoopThread.shared().run(asyncio.sleep(2.2, "result"), WaitLimit(0, Timeout)) == "result"


def test_a_write_on_a_loop_that_stops_has_an_unknown_outcome():
    thread = LoopThread()

    async def write():
        thread.loop.stop()
        await asyncio.Event().wait()

    with pytest.raises(ClientClosed) as raised:
        thread.run(write(), WaitLimit(60_000, OutcomeUnknown))
    assert raised.value.outcome_unknown
