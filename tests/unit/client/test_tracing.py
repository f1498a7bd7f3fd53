"""The spans of a client: their names, parents and links, and that there are none for those who want none."""

# ruff: noqa: PT012 - it is the end of a block that raises

from __future__ import annotations

import asyncio
import subprocess
import sys
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager
from pathlib import Path
from typing import Any
from unittest.mock import Mock

import pytest
from opentelemetry.sdk.trace.sampling import ALWAYS_OFF, ALWAYS_ON, ParentBased, Sampler
from opentelemetry.trace import NonRecordingSpan, SpanContext, SpanKind, StatusCode, TraceFlags, use_span

import quorumlog
from quorumlog.client import AsyncClient, GuardFailed, Record, traced
from quorumlog.embedded.log import AsyncEmbeddedLog
from quorumlog.proto.protocol import RECORD_BYTES_MAX
from tests.support.fake_node import FakeCluster, Fault
from tests.support.spans import Spans, collect, id_of, linked
from tests.support.waiting import UNIT_S

TOPICS = ("orders", "invoices", "jobs", "other")


@pytest.fixture
def spans(monkeypatch: pytest.MonkeyPatch) -> Spans:
    return collect(monkeypatch)


@pytest.fixture
async def log(tmp_path: Path, spans: Spans) -> AsyncIterator[AsyncEmbeddedLog]:
    """An empty log; its node makes spans, too."""
    async with quorumlog.open_async(tmp_path / "log") as opened:
        for topic in TOPICS:
            await opened.create_topic(topic)
        spans.clear()
        yield opened


async def read(log: AsyncEmbeddedLog, topic: str, count: int = 1) -> list[Record]:
    async with log.consumer(topic) as consumer:
        return [await consumer.getone() for _ in range(count)]


def names(record: Record) -> int:
    """Return the id of the span that a record's headers name."""
    return int(dict(record.headers)["traceparent"].split(b"-")[2], 16)


# Sending.


async def test_a_record_is_a_span_from_the_call_to_the_acknowledgement(
    log: AsyncEmbeddedLog, spans: Spans
) -> None:
    async with log.producer() as producer:
        with spans.tracer.start_as_current_span("checkout") as checkout:
            await producer.send("orders", b"1")
    sent = spans.one("send orders")
    assert sent.parent is not None
    assert sent.parent.span_id == id_of(checkout)
    assert sent.kind is SpanKind.PRODUCER
    assert sent.attributes is not None
    assert {**sent.attributes} == {
        "messaging.system": "quorumlog",
        "messaging.client.id": "embedded",
        "messaging.operation.name": "send",
        "messaging.operation.type": "send",
        "messaging.destination.name": "orders",
        "messaging.destination.partition.id": "0",
        "messaging.quorumlog.offset": 0,
        "server.address": "in-process",
        "server.port": 1,
    }
    assert spans.tree(sent) == {"append orders": {"queue": {}, "sync": {}, "apply": {}}}


async def test_a_batch_is_one_span_that_links_to_those_of_its_records(
    log: AsyncEmbeddedLog, spans: Spans
) -> None:
    async with log.producer(linger_ms=600_000) as producer:
        with spans.tracer.start_as_current_span("first") as first:
            await producer.submit("orders", b"1")
            await producer.submit("orders", b"2")
        with spans.tracer.start_as_current_span("second") as second:
            await producer.submit("orders", b"3")
        await producer.submit("orders", b"4")
    sent = spans.one("send orders")
    assert sent.parent is not None
    assert sent.parent.span_id == id_of(first)
    assert linked(sent) == {id_of(second)}
    assert sent.attributes is not None
    assert sent.attributes["messaging.batch.message_count"] == 4
    named = [names(record) for record in await read(log, "orders", 4)]
    assert named == [id_of(first), id_of(first), id_of(second), id_of(sent)]  # the last one had no other


async def test_plain_values_get_no_headers(log: AsyncEmbeddedLog, spans: Spans) -> None:
    async with log.producer() as producer:
        await producer.send_many("orders", [b"1", b"2"])
    assert spans.named("send orders")
    assert [record.headers for record in await read(log, "orders", 2)] == [(), ()]


async def test_a_record_of_the_largest_size_is_accepted_with_a_span(
    log: AsyncEmbeddedLog, spans: Spans
) -> None:
    async with log.producer() as producer:
        await producer.send("orders", bytes(RECORD_BYTES_MAX))
    assert names((await read(log, "orders"))[0]) == id_of(spans.one("send orders"))


async def test_an_error_is_the_spans(log: AsyncEmbeddedLog, spans: Spans) -> None:
    async with log.producer() as producer:
        with pytest.raises(GuardFailed):
            await producer.send("orders", b"1", partition=0, expected_end=7)
    sent = spans.one("send orders")
    assert sent.status.status_code is StatusCode.ERROR
    assert sent.attributes is not None
    assert sent.attributes["error.type"] == "GuardFailed"
    (appended,) = spans.below(sent)
    assert appended.attributes is not None
    assert appended.attributes["error.type"] == "GUARD_FAILED"


async def test_a_transaction_is_one_span(log: AsyncEmbeddedLog, spans: Spans) -> None:
    async with log.transaction() as transaction:
        transaction.send("orders", b"1")
        transaction.send("invoices", b"2")
    sent = spans.one("transact")
    assert spans.tree(sent) == {"append": {"queue": {}, "sync": {}, "apply": {}}}
    assert names((await read(log, "invoices"))[0]) == id_of(sent)


async def test_rows_of_an_outbox_belong_to_what_wrote_them(log: AsyncEmbeddedLog, spans: Spans) -> None:
    async with log.outbox("relay") as outbox:
        for mark in (1, 2):
            with spans.tracer.start_as_current_span(f"row {mark}"):
                await outbox.send("orders", b"%d" % mark, mark=mark)
    assert [spans.tree(spans.one(f"row {mark}")).keys() for mark in (1, 2)] == [{"transact orders"}] * 2


# Receiving and processing.


async def test_a_call_that_returns_records_links_to_them(log: AsyncEmbeddedLog, spans: Spans) -> None:
    async with log.producer() as producer:
        await producer.send("orders", b"1")
        await producer.send("orders", b"2")
    async with log.consumer("orders", end="latest") as consumer:
        records = await consumer.getmany(max_records=2)
        assert await consumer.getmany(0) == []
    received = spans.one("receive orders")
    assert received.kind is SpanKind.CLIENT
    assert linked(received) == set(map(names, records))
    async with log.consumer("orders", end="latest") as consumer:
        assert len([batch async for batch in consumer.batches()]) == 2
    async with log.consumer("orders", end="latest") as consumer:
        assert len([record async for record in consumer]) == 2
    assert all(linked(each) <= linked(received) for each in spans.named("receive orders"))


async def test_a_group_commits_with_a_span(log: AsyncEmbeddedLog, spans: Spans) -> None:
    async with log.producer() as producer:
        await producer.send("orders", b"1")
    async with log.consumer("orders", group="billing", commit="manual") as consumer:
        record = await consumer.getone()
        with traced(record, "billing"):
            await consumer.commit()
    processed = spans.one("process orders")
    assert processed.kind is SpanKind.CONSUMER
    assert processed.parent is not None
    assert processed.parent.span_id == names(record)
    assert spans.tree(processed) == {"commit orders": {}}
    settled = spans.one("commit orders")
    assert settled.attributes is not None
    assert settled.attributes["messaging.consumer.group.name"] == "billing"


async def test_a_handler_continues_the_trace_of_its_record(log: AsyncEmbeddedLog, spans: Spans) -> None:
    async with log.producer() as producer:
        await producer.send("orders", b"1")

    async def handle(record: Record, results: Any) -> None:
        with spans.tracer.start_as_current_span("compute"):
            results.send("invoices", record.value)

    await log.process("orders", group="billing", handler=handle, idle_ms=100)
    tree = spans.tree(spans.one("send orders"))
    assert tree["process orders"] == {
        "compute": {"transact invoices": {"append invoices": tree["append orders"]}}
    }
    assert not spans.named("receive orders")  # the program has not asked for records


async def test_each_attempt_of_a_handler_is_a_span(log: AsyncEmbeddedLog, spans: Spans) -> None:
    async with log.producer() as producer:
        await producer.send("orders", b"1")

    def handle(record: Record, results: Any) -> None:
        if len(spans.named("process orders")) == 0:
            raise ValueError("not now")

    await log.process("orders", group="billing", handler=handle, idle_ms=100)
    first, second = spans.named("process orders")
    assert first.status.status_code is StatusCode.ERROR
    assert second.status.status_code is StatusCode.UNSET
    assert second.attributes is not None
    assert second.attributes["messaging.quorumlog.attempt"] == 2


async def test_a_step_of_a_processor_is_a_span_that_its_results_name(
    log: AsyncEmbeddedLog, spans: Spans
) -> None:
    async with log.producer() as producer:
        for number in range(3):
            await producer.send("orders", b"%d" % number)
    async with log.processor("orders", group="billing", idle_ms=100) as processor:
        async for batch in processor:
            for record in batch:
                batch.send("invoices", record.value)
    step = spans.one("process orders")
    assert linked(step) == {id_of(each) for each in spans.named("send orders")}
    assert spans.tree(step).keys() == {"transact invoices"}
    assert {names(record) for record in await read(log, "invoices", 3)} == {id_of(step)}


async def test_a_step_that_the_program_gives_up_has_failed(log: AsyncEmbeddedLog, spans: Spans) -> None:
    async with log.producer() as producer:
        await producer.send("orders", b"1")
    with pytest.raises(ZeroDivisionError):
        async with log.processor("orders", group="billing") as processor:
            async for _ in processor:
                raise ZeroDivisionError
    assert spans.one("process orders").status.status_code is StatusCode.ERROR


async def test_jobs_are_processed_and_settled(log: AsyncEmbeddedLog, spans: Spans) -> None:
    async with log.queue("jobs", group="mail", idle_ms=100) as queue:
        await queue.send(b"1")
        await queue.run(lambda job: None)
        assert spans.tree(spans.one("send jobs"))["process jobs"] == {"ack jobs": {}}
    spans.clear()
    async with log.queue("jobs", group="mail", idle_ms=100) as queue:
        await queue.send(b"no number")
        await queue.run(lambda job: int(job.value))
        failed = spans.one("process jobs")
        assert failed.status.status_code is StatusCode.ERROR
        assert spans.tree(failed) == {"nack jobs": {}}
    spans.clear()
    async with log.queue("other", group="other", idle_ms=100) as queue:
        await queue.send(b"2")
        async for job in queue:
            await job.term("no address")
    assert linked(spans.one("receive other")) == {id_of(spans.one("send other"))}
    assert spans.named("term other")


def test_a_program_without_asyncio_has_the_same_spans(tmp_path: Path, spans: Spans) -> None:
    """Its calls run on another thread, and belong to the span of its own."""
    with quorumlog.open(tmp_path / "log") as log:
        log.create_topic("orders")
        with spans.tracer.start_as_current_span("checkout"):
            with log.producer() as producer:
                producer.send("orders", b"1")
            with log.transaction() as transaction:
                transaction.send("orders", b"2")
        with spans.tracer.start_as_current_span("reading"), log.consumer("orders", end="latest") as consumer:
            assert len(list(consumer)) == 2
    assert spans.tree(spans.one("checkout")).keys() == {"send orders", "transact orders"}
    assert spans.tree(spans.one("reading")) == {"receive orders": {}}


# Those who make no spans.


async def test_what_is_not_sampled_costs_no_bytes(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    spans = collect(monkeypatch, ParentBased(ALWAYS_OFF))
    async with quorumlog.open_async(tmp_path / "log") as log:
        await log.create_topic("orders")
        async with log.producer() as producer:
            await producer.send("orders", b"1")
        async with log.transaction() as transaction:
            transaction.send("orders", b"2")
        records = await read(log, "orders", 2)
    assert [record.headers for record in records] == [(), ()]
    assert not spans.all


async def test_without_a_provider_there_are_no_spans(tmp_path: Path) -> None:
    async with quorumlog.open_async(tmp_path / "log") as log:
        await log.create_topic("orders")
        async with log.producer() as producer:
            await producer.send("orders", b"1")
        (record,) = await read(log, "orders")
        with traced(record):
            assert record.headers == ()


PROGRAM = """
import sys, quorumlog
with quorumlog.open(sys.argv[1]) as log:
    log.create_topic("orders")
    with log.producer() as producer:
        producer.send("orders", b"1")
    with log.transaction() as transaction:
        transaction.send("orders", b"2")
    log.process("orders", group="billing", handler=lambda record, results: None, idle_ms=100)
    with log.consumer("orders") as consumer, quorumlog.client.traced(next(consumer)):
        pass
print(*[name for name in sys.modules if name.startswith("opentelemetry")])
"""


@pytest.mark.long
async def test_a_program_without_opentelemetry_imports_nothing_of_it(tmp_path: Path) -> None:
    program = [sys.executable, "-c", PROGRAM, str(tmp_path / "log")]
    done = await asyncio.to_thread(
        subprocess.run, program, check=True, capture_output=True, text=True, timeout=60 * UNIT_S
    )
    assert done.stdout.strip() == ""


class EveryThird(Sampler):
    def __init__(self):
        self.asked = 0

    def should_sample(self, *arguments, **named):
        self.asked += 1
        return (ALWAYS_OFF if self.asked % 3 else ALWAYS_ON).should_sample(*arguments, **named)

    def get_description(self):
        return "every third"


@pytest.mark.fake_nodes
async def test_each_awaited_write_is_sampled_once_and_only_a_sampled_one_is_batched(
    cluster: FakeCluster, monkeypatch: pytest.MonkeyPatch
) -> None:
    sampler = EveryThird()
    spans = collect(monkeypatch, sampler)
    async with AsyncClient([cluster.nodes["n1"].address]) as client, client.producer() as producer:
        sent_alone, send = [], producer._sender.send_fast_path
        producer._sender.send_fast_path = lambda *record: sent_alone.append(send(*record)) or sent_alone[-1]
        for number in range(9):
            if number == 4:  # an unsampled record becomes a batch for its retry
                cluster.nodes["n1"].faults.append(Fault.DROP_BEFORE)
            await producer.send("one", b"x")
    assert [each.attributes["messaging.quorumlog.offset"] for each in spans.named("send one")] == [2, 5, 8]
    assert sampler.asked == 9
    assert any(sent_alone)


# Keyed records over many partitions.

KEYS = [b"%d" % number for number in range(40)]


@asynccontextmanager
async def keyed_producer(tmp_path: Path) -> AsyncIterator[tuple[AsyncEmbeddedLog, Any, Mock]]:
    """Yield a log, a producer that may send mixed batches to "keyed", and a spy on their acknowledgement."""
    async with quorumlog.open_async(tmp_path / "log") as log, log.producer() as producer:
        await log.create_topic("keyed", 8)
        await producer.send("keyed", b"first", b"first")
        records = producer._core.records
        records.mixed_acknowledged = Mock(wraps=records.mixed_acknowledged)
        yield log, producer, records.mixed_acknowledged


async def write_keys(producer: Any) -> None:
    for key in KEYS:
        await producer.submit("keyed", b"v", key)
    await producer.flush()


async def test_a_mixed_batch_is_sampled_once_and_only_a_sampled_one_is_split(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    spans = collect(monkeypatch, ParentBased(sampler := EveryThird()))
    async with keyed_producer(tmp_path) as (log, producer, acknowledged):
        await write_keys(producer)
        assert (sampler.asked, acknowledged.call_count, spans.named("send keyed")) == (2, 1, [])
        await write_keys(producer)  # the first record is sampled, and the mixed batch of the others is not
        assert (sampler.asked, acknowledged.call_count) == (4, 1)
        sent = spans.one("send keyed")
        assert spans.tree(sent).keys() == {"append keyed"}
        records = await read(log, "keyed", 1 + 2 * len(KEYS))
    assert [(each.key, names(each)) for each in records if each.headers] == [(KEYS[0], id_of(sent))]


async def test_if_all_is_sampled_each_partition_has_one_batch_and_one_span(
    tmp_path: Path, spans: Spans
) -> None:
    async with keyed_producer(tmp_path) as (log, producer, _):
        spans.clear()
        await write_keys(producer)
        records = [each for each in await read(log, "keyed", 1 + len(KEYS)) if each.key in KEYS]
    sent = spans.named("send keyed")
    assert len(sent) == 8
    partitions = {id_of(each): int(each.attributes["messaging.destination.partition.id"]) for each in sent}
    assert [partitions[names(each)] for each in records] == [each.partition for each in records]


@pytest.mark.parametrize("is_sampled", [False, True])
async def test_the_callers_span_decides_whether_its_records_are_mixed(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, is_sampled: bool
) -> None:
    spans = collect(monkeypatch, ParentBased(ALWAYS_OFF if is_sampled else ALWAYS_ON))
    caller = NonRecordingSpan(SpanContext(7, 8, is_remote=True, trace_flags=TraceFlags(is_sampled)))
    async with keyed_producer(tmp_path) as (log, producer, acknowledged):
        spans.clear()
        with use_span(caller):
            await write_keys(producer)
        records = [each for each in await read(log, "keyed", 1 + len(KEYS)) if each.key in KEYS]
    assert acknowledged.call_count == (0 if is_sampled else 1)
    assert [each.parent.span_id for each in spans.named("send keyed")] == [8] * (8 if is_sampled else 0)
    assert {names(each) for each in records} == {8}


async def test_a_record_without_a_span_is_sampled_behind_those_of_an_unsampled_caller(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    spans = collect(monkeypatch, ParentBased(ALWAYS_ON))
    async with keyed_producer(tmp_path) as (_, producer, _):
        spans.clear()
        with use_span(NonRecordingSpan(SpanContext(7, 8, is_remote=True))):
            earlier = await producer.submit("keyed", b"v", b"k")
        later = await producer.submit("keyed", b"v", b"k")
    assert later.result().offset == earlier.result().offset + 1
    assert spans.one("send keyed").attributes["messaging.quorumlog.offset"] == later.result().offset
