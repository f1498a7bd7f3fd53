"""Transactions and outboxes against a real node, whose answers get lost on order."""

# ruff: noqa: PT012 - it is the end of a block that raises

from __future__ import annotations

import asyncio
from collections import deque
from collections.abc import AsyncIterator
from dataclasses import replace
from pathlib import Path
from typing import Any

import pytest

import quorumlog
from quorumlog.client import (
    AlreadyDone,
    GuardFailed,
    InvalidRequest,
    OutcomeUnknown,
    ProducerFenced,
    QuorumlogError,
    TransactionTooLarge,
    UnknownOffset,
    UnknownProducer,
    UnknownTopic,
)
from quorumlog.client.base import errors
from quorumlog.client.base.errors import Attempt
from quorumlog.embedded.log import AsyncEmbeddedLog
from quorumlog.node.machine.producer import producers
from quorumlog.proto import service_pb2

QUICK_MS = 400
MIB = 1 << 20


class Losses:
    """Stands before a log's link. In order: what becomes of the next transactions."""

    def __init__(self, log: AsyncEmbeddedLog) -> None:
        self.plan: deque[str] = deque()  # "ok", "answer": it gets lost, "request": that gets lost
        self.always: str | None = None
        self.transactions = 0
        self._call = log._link.call
        log._link.call = self.call  # type: ignore[method-assign]

    async def call(self, target: Any, request: Any, timeout_s: float) -> Any:
        """See Link."""
        fate = "ok"
        if isinstance(request, service_pb2.TransactRequest):
            self.transactions += 1
            fate = self.always or (self.plan.popleft() if self.plan else "ok")
        response = await self._call(target, request, timeout_s) if fate != "request" else None
        if fate == "ok":
            return response
        raise errors.Unavailable("connection lost", attempts=[Attempt(target.address, "connection lost")])


@pytest.fixture
async def log(tmp_path: Path) -> AsyncIterator[AsyncEmbeddedLog]:
    async with quorumlog.open_async(tmp_path / "log") as opened:
        await opened.create_topic("orders", partitions=3)
        await opened.create_topic("bills")
        yield opened


async def test_names_are_listed_and_forgotten(log: AsyncEmbeddedLog) -> None:
    async with log.outbox("relay") as outbox:
        await outbox.send("orders", b"a", mark=7)
    (listed,) = await log.list_producers()
    assert (listed.name, listed.mark) == ("relay", 7)
    assert listed.last_ms > 0
    await log.forget_producer("relay")
    assert await log.list_producers() == []
    with pytest.raises(UnknownProducer, match="producer 'relay' does not exist"):
        await log.forget_producer("relay")
    async with log.outbox("relay") as outbox:
        assert outbox.mark == 0


async def values(log: AsyncEmbeddedLog, topic: str) -> list[bytes | None]:
    async with log.consumer(topic, end="latest") as consumer:
        return [record.value async for record in consumer]


async def forget_producers(log: AsyncEmbeddedLog, monkeypatch: pytest.MonkeyPatch) -> None:
    """Have the log forget all producers without a name, as if very many others had come."""
    with monkeypatch.context() as patch:
        patch.setattr(producers, "MAX_PRODUCERS", 0)
        patch.setattr(producers, "RECENT_MS", 0)
        await log._connection.call(service_pb2.OpenProducerRequest(), to_leader=True)


async def test_a_transaction_appends_everything_and_says_where(log: AsyncEmbeddedLog) -> None:
    async with log.transaction() as tx:
        tx.send("orders", b"first", partition=2)
        tx.send("bills", b"second")
        tx.send("orders", b"third", partition=2)
        assert await values(log, "orders") == []
    places = [(record.topic, record.partition, record.offset) for record in tx.result.records]
    assert places == [("orders", 2, 0), ("bills", 0, 0), ("orders", 2, 1)]
    assert await tx.outcome()
    assert await values(log, "orders") == [b"first", b"third"]
    assert "applied" in repr(tx)
    with pytest.raises(InvalidRequest, match="cannot be reused"):
        await tx.__aenter__()
    with pytest.raises(InvalidRequest, match="has exited"):
        tx.send("orders", b"late")


async def test_an_exception_in_the_block_sends_nothing(log: AsyncEmbeddedLog) -> None:
    with pytest.raises(ZeroDivisionError):
        async with log.transaction() as tx:
            tx.send("bills", b"never")
            raise ZeroDivisionError
    assert not await tx.outcome()
    with pytest.raises(InvalidRequest, match="not applied"):
        _ = tx.result
    assert await values(log, "bills") == []


async def test_a_condition_that_does_not_hold_keeps_everything_out(log: AsyncEmbeddedLog) -> None:
    async with log.transaction() as tx:
        tx.send("bills", b"one")
        tx.expect_end("bills", 0, 0)
    with pytest.raises(GuardFailed, match="bills/0") as failed:
        async with log.transaction() as tx:
            tx.send("orders", b"two")
            tx.expect_end("bills", 0, 0)
    assert (failed.value.expected, failed.value.actual) == (0, 1)
    assert not failed.value.outcome_unknown
    assert not await tx.outcome()
    assert await values(log, "orders") == []


async def test_a_topic_that_was_replaced_is_noticed(log: AsyncEmbeddedLog) -> None:
    first = await log.describe_topic("bills")
    await log.delete_topic("bills")
    await log.create_topic("bills")
    with pytest.raises(QuorumlogError, match="bills"):
        async with log.transaction() as tx:
            tx.send("orders", b"one")
            tx.expect_topic("bills", first.topic_id)
    assert await values(log, "orders") == []


@pytest.mark.parametrize("fate", ["answer", "request"])
async def test_a_lost_answer_costs_a_repeat_and_no_record(log: AsyncEmbeddedLog, fate: str) -> None:
    losses = Losses(log)
    losses.plan.extend([fate, fate])
    async with log.transaction() as tx:
        tx.send("bills", b"once")
    assert losses.transactions == 3
    assert tx.result.duplicate == (fate == "answer")
    assert tx.result.records[0].offset == 0
    assert await values(log, "bills") == [b"once"]


@pytest.mark.parametrize("fate", ["answer", "request"])
async def test_an_unknown_outcome_becomes_known(log: AsyncEmbeddedLog, fate: str) -> None:
    losses = Losses(log)
    losses.always = fate
    with pytest.raises(OutcomeUnknown):
        async with log.transaction(timeout_ms=QUICK_MS) as tx:
            tx.send("bills", b"perhaps")
    assert "unknown" in repr(tx)
    assert await tx.outcome() == (fate == "answer")
    losses.always = None
    async with log.transaction() as tx:
        tx.send("bills", b"next")
    assert await values(log, "bills") == ([b"perhaps", b"next"] if fate == "answer" else [b"next"])


@pytest.mark.parametrize("fate", ["answer", "request"])
async def test_a_refusal_after_a_lost_answer_is_looked_into(log: AsyncEmbeddedLog, fate: str) -> None:
    """The refusal is that of the repeat. What became of the first attempt, only the producer's state says."""
    losses = Losses(log)
    losses.plan.append(fate)
    real = losses._call

    async def call(target: Any, request: Any, timeout_s: float) -> Any:
        if isinstance(request, service_pb2.TransactRequest) and losses.transactions == 2:
            raise GuardFailed("as if", attempts=[Attempt(target.address, "as if")])
        return await real(target, request, timeout_s)

    losses._call = call  # type: ignore[method-assign]
    if fate == "answer":
        async with log.transaction() as tx:
            tx.send("bills", b"there")
        assert tx.result.records[0].offset == 0
    else:
        with pytest.raises(GuardFailed):
            async with log.transaction() as tx:
                tx.send("bills", b"nowhere")
        assert not await tx.outcome()


async def commit_without_response(log, *records):
    losses = Losses(log)
    losses.always = "answer"
    with pytest.raises(OutcomeUnknown):
        async with log.transaction(timeout_ms=QUICK_MS) as tx:
            for topic, value in records:
                tx.send(topic, value, value)
    losses.always = None
    return tx


async def test_a_resolved_transaction_has_the_real_offsets(log):
    for number in range(3):
        await log.append("orders", b"earlier", partition=number)
    sent = [("bills" if number % 3 else "orders", b"%d" % number) for number in range(12)]
    tx = await commit_without_response(log, *sent)
    await log.append("bills", b"later")
    assert await tx.outcome()
    found = [await log.read(each.topic, each.offset, partition=each.partition) for each in tx.result.records]
    assert [(each.topic, each.value) for each in found] == sent
    assert [each.timestamp_ms for each in tx.result.records] == [each.append_time_ms for each in found]


async def test_the_offset_in_a_deleted_topic_is_unknown(log):
    tx = await commit_without_response(log, ("orders", b"kept"), ("bills", b"deleted"))
    await log.delete_topic("bills")
    await log.create_topic("bills")
    assert await tx.outcome()
    assert [(type(each.offset), each.offset) for each in tx.result.records] == [(int, 0), (UnknownOffset, -1)]


@pytest.mark.slow
async def test_an_outbox_reports_the_partition_of_the_attempt_that_was_applied(log):
    """Each attempt chooses a partition for a record without a key."""
    await log.create_topic("wide", partitions=100)
    log._connection.options = replace(log._connection.options, request_timeout_ms=QUICK_MS)
    Losses(log).always = "answer"
    async with log.outbox("relay") as outbox:
        for mark in (1, 2):
            stored = await outbox.send("wide", b"%d" % mark, mark=mark)
            assert (await log.read("wide", stored.offset, partition=stored.partition)).value == b"%d" % mark


async def test_a_transaction_that_is_cancelled_can_be_asked_for(log: AsyncEmbeddedLog) -> None:
    losses = Losses(log)
    losses.always = "answer"
    transaction = log.transaction()

    async def transact() -> None:
        async with transaction:
            transaction.send("bills", b"cancelled")

    task = asyncio.create_task(transact())
    while losses.transactions < 2:  # noqa: ASYNC110 - it has no event of its own
        await asyncio.sleep(0.001)
    task.cancel()
    with pytest.raises(asyncio.CancelledError):
        await task
    losses.always = None
    assert await transaction.outcome()
    assert await values(log, "bills") == [b"cancelled"]


async def test_a_forgotten_producer_is_replaced(
    log: AsyncEmbeddedLog, monkeypatch: pytest.MonkeyPatch
) -> None:
    """A client that makes a transaction now and then may find its producer gone."""
    async with log.transaction() as tx:
        tx.send("bills", b"one")
    await forget_producers(log, monkeypatch)
    async with log.transaction() as tx:
        tx.send("bills", b"two")
    assert await values(log, "bills") == [b"one", b"two"]


async def test_an_outcome_can_be_forgotten(log: AsyncEmbeddedLog, monkeypatch: pytest.MonkeyPatch) -> None:
    losses = Losses(log)
    losses.always = "answer"
    with pytest.raises(OutcomeUnknown):
        async with log.transaction(timeout_ms=QUICK_MS) as tx:
            tx.send("bills", b"perhaps")
    await forget_producers(log, monkeypatch)
    with pytest.raises(OutcomeUnknown, match="has expired"):
        await tx.outcome()


@pytest.mark.slow
async def test_an_unanswered_question_is_not_a_forgotten_outcome(log, monkeypatch):
    """Callers repeat outcome() after Unavailable, and take OutcomeUnknown as final."""
    losses = Losses(log)
    losses.always = "answer"
    with pytest.raises(OutcomeUnknown):
        async with log.transaction(timeout_ms=QUICK_MS) as tx:
            tx.send("bills", b"perhaps")

    async def lost(target, request, timeout_s):
        raise errors.Unavailable("connection lost", attempts=[Attempt(target.address, "connection lost")])

    with monkeypatch.context() as patch:
        patch.setattr(losses, "_call", lost)
        with pytest.raises(errors.Unavailable):
            await tx.outcome()
    assert await tx.outcome()


async def test_what_does_not_fit_is_refused_at_once(log: AsyncEmbeddedLog) -> None:
    with pytest.raises(TransactionTooLarge, match="12 MiB"):
        async with log.transaction() as tx:
            for _ in range(20):
                tx.send("bills", bytes(MIB - 100))
    async with log.transaction() as tx:  # several batches of one partition
        for _ in range(11):
            tx.send("bills", bytes(MIB - 100))
    assert [record.offset for record in tx.result.records] == list(range(11))
    with pytest.raises(InvalidRequest, match="at least one record"):
        async with log.transaction() as tx:
            tx.expect_end("bills", 0, 11)
    async with log.transaction() as tx:
        pass
    assert tx.result.records == ()
    with pytest.raises(UnknownTopic):
        async with log.transaction() as tx:
            tx.send("nowhere", b"x")


async def test_many_transactions_at_once_stay_whole(log: AsyncEmbeddedLog) -> None:
    async def transact(number: int) -> None:
        async with log.transaction() as tx:
            for partition in range(3):
                tx.send("orders", b"%d" % number, partition=partition)

    await asyncio.gather(*(transact(number) for number in range(30)))
    found = await values(log, "orders")
    assert sorted(found, key=str) == sorted([b"%d" % (number // 3) for number in range(90)], key=str)
    assert len(log._transactors._idle) <= 30


async def test_only_one_of_those_who_saw_the_same_end_appends(log: AsyncEmbeddedLog) -> None:
    """`expected_end` on a single record: optimistic concurrency."""

    async def add_one(rounds: int) -> None:
        async with log.producer() as producer:
            for _ in range(rounds):
                while True:
                    seen = (await log.end_offsets("bills"))[0]
                    try:
                        await producer.send("bills", b"%d" % seen, partition=0, expected_end=seen)
                    except GuardFailed:
                        continue
                    break

    await asyncio.gather(*(add_one(5) for _ in range(4)))
    assert await values(log, "bills") == [b"%d" % number for number in range(20)]


# Outboxes


async def test_an_outbox_goes_on_where_the_log_is(log: AsyncEmbeddedLog) -> None:
    rows = [b"row %d" % number for number in range(100)]
    for until in (30, 70, 100):  # three processes, each ended without a word
        outbox = log.outbox("relay")
        await outbox.__aenter__()
        for number in range(outbox.mark, until):
            await outbox.submit("bills", rows[number], mark=number + 1)
        await outbox.flush()
        assert outbox.mark == until
    assert await values(log, "bills") == rows
    assert "mark 100" in repr(outbox)


async def test_a_later_process_fences_an_earlier_one(log: AsyncEmbeddedLog) -> None:
    async with log.outbox("relay") as first, log.outbox("relay") as second:
        await second.send("bills", b"one", mark=1)
        with pytest.raises(ProducerFenced):
            await first.send("bills", b"one", mark=1)
        with pytest.raises(ProducerFenced):
            await first.submit("bills", b"two", mark=2)
        assert await values(log, "bills") == [b"one"]
        await second.send("bills", b"two", mark=2)
        first._failure = None  # its block would raise again


async def test_marks_rise(log: AsyncEmbeddedLog) -> None:
    async with log.outbox("relay") as outbox:
        await outbox.send("bills", b"one", mark=7)
        for mark in (7, 3):
            with pytest.raises(AlreadyDone) as done:
                await outbox.submit("bills", b"again", mark=mark)
            assert done.value.mark == 7
        await outbox.send("bills", b"two", mark=8)
    assert await values(log, "bills") == [b"one", b"two"]


@pytest.mark.parametrize("fate", ["answer", "request"])
async def test_an_outbox_repeats_until_it_knows(log: AsyncEmbeddedLog, fate: str) -> None:
    losses = Losses(log)
    losses.plan.extend([fate] * 4)
    async with log.outbox("relay") as outbox:
        record = await outbox.send("bills", b"one", mark=1)
    assert record.offset == 0
    assert await values(log, "bills") == [b"one"]


async def test_after_a_row_that_fails_none_is_sent(log: AsyncEmbeddedLog) -> None:
    with pytest.raises(UnknownTopic):
        async with log.outbox("relay") as outbox:
            await outbox.submit("nowhere", b"one", mark=1)
            await outbox.submit("bills", b"two", mark=2)
    assert await values(log, "bills") == []
    async with log.outbox("relay") as outbox:
        assert outbox.mark == 0


def test_the_sync_flavour_has_both(tmp_path: Path) -> None:
    with quorumlog.open(tmp_path / "log") as log:
        log.create_topic("bills")
        with log.transaction() as tx:
            tx.send("bills", b"one")
            tx.expect_end("bills", 0, 0)
        assert tx.result.records[0].offset == 0
        assert tx.outcome()
        with log.outbox("relay") as outbox:
            outbox.submit("bills", b"two", mark=5)
            outbox.flush()
            assert outbox.mark == 5
        with log.consumer("bills", end="latest") as consumer:
            assert [record.value for record in consumer] == [b"one", b"two"]
