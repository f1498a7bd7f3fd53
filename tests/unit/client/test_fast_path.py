"""A lone record, sent without a batch, cannot be told from one that was sent in a batch."""

from __future__ import annotations

import asyncio
from collections.abc import AsyncIterator, Callable
from contextlib import AsyncExitStack, suppress
from typing import Any

import pytest

from quorumlog.client import AsyncClient, AsyncProducer
from quorumlog.client.base import errors
from quorumlog.client.producer.batch import Batch, buffered_size
from quorumlog.client.producer.core import ProducerCore
from quorumlog.client.producer.options import ProducerOptions
from quorumlog.proto.batch import encode_columns, encode_record
from quorumlog.proto.service_pb2 import Failure, ProduceResponse, ProduceResult
from tests.support.client.clusters import addresses, started
from tests.support.fake_node import FakeCluster, Fault
from tests.support.waiting import UNIT_S

HEADERS = (("type", b"order"), ("type", b""))


@pytest.mark.parametrize("value", [None, b"", b"v"])
@pytest.mark.parametrize(("key", "headers"), [(None, ()), (b"", ()), (b"k", HEADERS)])
def test_a_single_record_is_encoded_as_in_columns(value: Any, key: Any, headers: Any) -> None:
    expected = encode_columns([value], [key], [7], {0: headers} if headers else {})
    assert encode_record(value, key, headers, 7) == expected


def respond(core: ProducerCore, correlation: int, reason: str = "") -> None:
    result = (
        ProduceResult(failure=Failure(reason=reason)) if reason else ProduceResult(base_offset=correlation)
    )
    with suppress(ValueError):  # it belongs to no request
        core.on_response(ProduceResponse(correlation=correlation, results=[result]), 1.0, "n1")


EVENTS: dict[str, Callable[[ProducerCore], object]] = {
    "acknowledged": lambda core: respond(core, 2),
    "another correlation": lambda core: respond(core, 3),
    "busy": lambda core: respond(core, 2, "BUSY"),
    "refused": lambda core: respond(core, 2, "BAD_BATCH"),
    "lost": lambda core: core.on_lost(errors.Unavailable("lost"), 1.0),
    "expired": lambda core: core.expire(1000.0),
    "closed": lambda core: core.fail_all(errors.ClientClosed("closed")),
    "fenced": lambda core: core.end(errors.ProducerFenced("fenced")),
    "flushed": lambda core: core.records.unfinished(),
    "a record": lambda core: core.records.add("t", 0, b"second", None, (), 7, 1.0),
    "values": lambda core: core.records.add_values("t", 0, [b"second"], 6, 7, 1.0),
}


def transcript(event: Callable[[ProducerCore], object], *, is_fast_path: bool) -> list[object]:
    core = ProducerCore(ProducerOptions(), lambda: 0.0)
    core.on_identity(5, 1)
    core.records.add("t", 0, b"first", None, (), 7, 0.0)
    core.next_request(0.0)
    respond(core, 1)
    outcomes: list[Any] = []
    if is_fast_path:
        size = buffered_size(core.options.check_size(b"v", b"k", HEADERS), HEADERS)
        request = core.fast_path_request(
            "t", 0, (b"v", b"k", HEADERS, 7, size, 1.0), 1.0, 50, outcomes.append
        )
    else:
        outcomes.append(core.records.add("t", 0, b"v", b"k", HEADERS, 7, 1.0)[0])
        request = core.next_request(1.0, 50)
    seen: list[object] = [
        request,
        core.records.idle,
        core.dispatcher.has_single_caller,
        core.records.buffered_bytes,
        *core.records.pending(),
    ]
    event(core)
    (outcome,) = outcomes
    seen += [outcome.first, repr(outcome.error)] if isinstance(outcome, Batch) else [outcome, "None"]
    seen += [
        core.records.idle,
        core.records.buffered_bytes,
        *core.records.pending(),
        core.undelivered.take()[0],
        len(core.records.in_flight),
    ]
    core.records.add("t", 0, b"last", None, (), 7, 2.0)
    seen.append(core.next_request(2.0))
    core.on_lost(errors.Unavailable("lost"), 2.0)
    return [*seen, *iter(lambda: core.next_request(3.0), None)]


@pytest.mark.parametrize("event", EVENTS)
def test_whatever_happens_next_the_core_acts_as_for_a_batch(event: str) -> None:
    assert transcript(EVENTS[event], is_fast_path=True) == transcript(EVENTS[event], is_fast_path=False)


@pytest.fixture
async def wired() -> AsyncIterator[FakeCluster]:
    async with AsyncExitStack() as running:
        yield await started(running, has_wire=True)


async def sending_alone(producer: AsyncProducer, value: bytes) -> asyncio.Future[Any]:
    sending = asyncio.ensure_future(producer.send("one", value))
    await asyncio.sleep(0)
    assert producer._core.records.fast_path is not None
    return sending


async def test_it_is_stored_once_and_in_order_through_faults(wired: FakeCluster) -> None:
    async with AsyncClient(addresses(wired)) as client, client.producer(buffer_memory=1) as producer:
        offsets = [(await producer.send("one", b"first")).offset]
        for faults in ([], [Fault.DROP_AFTER], [Fault.DROP_BEFORE], [Fault.UNKNOWN_AFTER], [Fault.BUSY]):
            wired.nodes["n1"].faults.extend(faults)
            sending = await sending_alone(producer, b"lone")
            assert producer.pending == 1
            async with asyncio.timeout(5 * UNIT_S):  # the next one waits for the buffer
                offsets += [
                    each.offset for each in await asyncio.gather(sending, producer.send("one", b"next"))
                ]
        assert offsets == list(range(11))
        assert (await producer.send("one", b"last")).token == client.session_token


async def test_it_times_out_and_flush_reports_it_if_its_caller_has_left(wired: FakeCluster) -> None:
    async with (
        AsyncClient(addresses(wired)) as client,
        client.producer(delivery_timeout_ms=1_000) as producer,
    ):
        await producer.send("one", b"first")
        assert producer._sender._alarm is not None
        producer._sender._alarm.cancel()
        producer._sender._ring()  # as after a pause: the next alarm is an hour away
        wired.nodes["n1"].faults.append(Fault.HANG)
        (await sending_alone(producer, b"lone")).cancel()
        async with asyncio.timeout(5 * UNIT_S):
            while producer.pending:  # noqa: ASYNC110 - any call that waits would adopt it
                await asyncio.sleep(0.01)
        with pytest.raises(errors.DeliveryFailed, match="may have been written"):
            await producer.flush()


async def test_records_without_a_key_still_rotate(wired: FakeCluster) -> None:
    async with AsyncClient(addresses(wired)) as client, client.producer() as producer:
        partitions = [(await producer.send("t", b"v")).partition for _ in range(9)]
    assert sorted(partitions) == [0, 0, 0, 1, 1, 1, 2, 2, 2]
