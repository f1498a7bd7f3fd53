"""The blocking producer accepts records in the caller's thread, and behaves as if the event loop had."""

from __future__ import annotations

import asyncio
import itertools
import random
import threading
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import suppress
from typing import Any

import pytest

import quorumlog
from quorumlog.client import Client, ProducerRecord
from quorumlog.client.base import errors
from quorumlog.client.base.loop_thread import LoopThread
from quorumlog.client.producer.deliveries import Delivery, Receipts
from tests.support.client.clusters import addresses
from tests.support.fake_node import FakeCluster, Fault
from tests.support.held_loop import loop_held
from tests.support.interruptions import Interruption, interrupted
from tests.support.waiting import UNIT_S


@pytest.fixture
def client(distant: FakeCluster) -> Iterator[Client]:
    with Client(addresses(distant)) as connected:
        yield connected


def values(client: Client, topic: str = "one") -> list[Any]:
    with client.consumer(topic, end="latest") as consumer:
        return [record.value for record in consumer]


def test_submit_needs_no_loop_and_wakes_it_once(client: Client, monkeypatch: pytest.MonkeyPatch) -> None:
    told: list[int] = []
    with client.producer() as producer:
        producer.send("one", b"first")
        with loop_held(), monkeypatch.context() as patch:
            loop, wakes = LoopThread.shared().loop, []
            wake = loop.call_soon_threadsafe
            patch.setattr(loop, "call_soon_threadsafe", lambda *given: wakes.append(wake(*given)))
            deliveries = [
                producer.submit("one", b"v", on_delivery=lambda _, metadata: told.append(metadata.offset))
                for _ in range(100)
            ]
            assert len(wakes) == 1
            assert not deliveries[0].done
            assert "100 records" in repr(producer)
        assert [each.result().offset for each in deliveries] == list(range(1, 101))
    assert told == list(range(1, 101))


def test_records_of_one_drain_get_the_positions_that_their_deliveries_report(tmp_path):
    choose, told = random.Random(30), []
    with quorumlog.open(tmp_path / "log") as log, log.producer(max_batch_size=2000) as producer:
        for topic in "ab":
            log.create_topic(topic, partitions=3)
            producer.send(topic, b"first")
        sent = []
        with loop_held():
            for _ in range(200):
                topic = choose.choice("ab")
                how = choose.choice([{}, {"partition": choose.randrange(3)}, {"key": b"k"}])
                for _ in range(choose.randrange(1, 40)):
                    value, tell = b"%d" % len(sent), choose.random() < 0.1
                    callback = (lambda _, at, value=value: told.append((value, at))) if tell else None
                    delivery = producer.submit(topic, value, on_delivery=callback, **how)
                    sent.append((topic, how, value, tell, delivery))
        producer.flush()
        stored = {}
        for topic in "ab":
            with log.consumer(topic, end="latest") as consumer:
                stored |= {(topic, each.partition, each.offset): each.value for each in consumer}
        assert producer._producer._core.records.buffered_bytes == 0
    assert len(stored) == len(sent) + 2
    for topic, how, value, _, delivery in sent:
        at = delivery.result()
        assert stored[topic, how.get("partition", at.partition), at.offset] == value
    assert dict(told) == {value: delivery.result() for _, _, value, tell, delivery in sent if tell}


def test_invalid_records_raise_at_the_call(client: Client) -> None:
    with client.producer(value_serializer=str.encode, max_record_size=10) as producer:
        producer.send("t", "first")
        with loop_held():
            with pytest.raises(TypeError, match="encode"):
                producer.submit("t", 1)  # type: ignore[arg-type]
            with pytest.raises(errors.RecordTooLarge):
                producer.submit("t", "v" * 11)
            with pytest.raises(errors.UnknownPartition):
                producer.submit("t", "v", partition=3)
        with pytest.raises(errors.UnknownTopic):
            producer.submit("nope", "v")
    with pytest.raises(errors.ClientClosed):
        producer.submit("t", "v")
    assert values(client, "t") == [b"first"]


def test_undrained_records_count_against_the_buffer(client: Client) -> None:
    with client.producer(buffer_memory=1000) as producer, ThreadPoolExecutor(1) as pool:
        producer.send("one", b"first")
        with loop_held():
            producer.submit("one", bytes(1000))
            blocked = pool.submit(producer.submit, "one", b"last")
            with pytest.raises(TimeoutError):
                blocked.result(0.05)
        assert blocked.result().result().offset == 2


def test_every_other_call_takes_the_submitted_records_first(
    client: Client, monkeypatch: pytest.MonkeyPatch
) -> None:
    with client.producer() as producer:
        monkeypatch.setattr(producer._inbox, "_is_polled", True)  # as if another thread were about to wake it
        producer.send("one", b"0")
        producer.submit("one", b"1")
        producer.send("one", b"2")
        producer.submit("one", b"3")
        producer.submit_many("one", [b"4"])
        producer.submit("one", b"5")
        producer.submit_records("one", [ProducerRecord(b"6")])
        assert producer.submit("one", b"7").result().offset == 7
        flushed = producer.submit("one", b"8")
        producer.flush()
        assert flushed.done
        producer.submit("one", b"9")
    assert values(client) == [b"%d" % number for number in range(10)]


def test_a_record_that_races_with_close_fails_instead_of_hanging(
    client: Client, monkeypatch: pytest.MonkeyPatch
) -> None:
    producer = client.producer()
    producer.send("one", b"first")
    admit = producer._producer._intake.admit
    monkeypatch.setattr(
        producer._producer._intake, "admit", lambda *given: (admit(*given), producer.close())[0]
    )
    with pytest.raises(errors.ClientClosed):
        producer.send("one", b"late")


def test_close_waits_for_a_record_that_was_accepted_while_it_flushed(client, monkeypatch):
    producer = client.producer()
    producer.send("one", b"first")
    inbox, sender = producer._inbox, producer._producer._sender
    receipts, flush = Receipts(inbox), sender.flush
    delivery = Delivery(receipts, 0)
    late = [
        inbox._entry(receipts, 0, "one", (b"late", None, (), None, None), None)
    ]  # admitted before close()

    async def overtaken(timeout_s):
        left = await flush(timeout_s)
        if late:
            inbox._entries.extend(late.pop())
            inbox.drain()
        return left

    monkeypatch.setattr(sender, "flush", overtaken)
    producer.close()
    assert delivery.result().offset == 1


def test_an_interrupted_submit_delivers_its_record_or_never_accepted_it(client: Client) -> None:
    returned: list[int] = []
    with client.producer() as producer:
        producer.send("one", b"-1")
        for at in itertools.takewhile(lambda _: len(returned) < 3, itertools.count()):
            for _ in range(1000):  # until the next record has to wake the loop
                if producer._inbox._is_polled:
                    LoopThread.shared().call(asyncio.sleep, 0.001)
            with suppress(Interruption):
                interrupted(lambda: producer.submit("one", b"%d" % (2 * at)), at)  # noqa: B023
                returned.append(2 * at)
            done = threading.Event()
            producer.submit("one", b"%d" % (2 * at + 1), on_delivery=lambda *_: done.set())  # noqa: B023
            assert done.wait(5 * UNIT_S), "the loop is not woken any more"
    stored = list(map(int, values(client)))
    assert stored == sorted({*stored, *returned})


@pytest.mark.fake_nodes
def test_threads_share_a_producer_through_lost_streams(client: Client, distant: FakeCluster) -> None:
    shared: list[bytes] = []

    def serialize(value: tuple[int, int]) -> bytes:  # not thread-safe
        shared.append(b"%d %d" % value)
        threading.Event().wait(0.00001)
        return shared.pop(0) if len(shared) == 1 else b"mixed up"

    def work(thread: int) -> list[int]:
        deliveries = []
        for number in range(150):
            if number % 50 == 25:
                producer.send("one", (thread, number))
            else:
                deliveries.append(producer.submit("one", (thread, number)))
        return [each.result().offset for each in deliveries]

    faults = distant.nodes["n1"].faults
    faults.extend([Fault.DROP_AFTER, Fault.DROP_BEFORE, Fault.UNKNOWN_AFTER, Fault.DROP_AFTER])
    producer = client.producer(value_serializer=serialize, buffer_memory=5000)
    with producer, ThreadPoolExecutor(4) as pool:
        offsets = list(pool.map(work, range(4)))
    stored = values(client)
    assert not faults
    assert len(stored) == 600
    for thread in range(4):
        own = [b"%d %d" % (thread, number) for number in range(150)]
        assert [value for value in stored if value.startswith(b"%d " % thread)] == own
        assert [stored[offset] for offset in offsets[thread]] == [
            value for number, value in enumerate(own) if number % 50 != 25
        ]


def test_awaiting_a_delivery_on_another_loop_does_not_deny_its_record(client: Client) -> None:
    async def awaited(delivery: Delivery) -> None:
        await delivery

    with client.producer() as producer:
        producer.send("one", b"first")
        with loop_held():
            delivery = producer.submit("one", b"second")
            with pytest.raises(errors.ClientClosed) as raised:
                asyncio.run(awaited(delivery))
        assert raised.value.outcome_unknown
        assert delivery.result().offset == 1
