"""Every way of reading, against revoked grants, trimmed offsets, quotas and a stop.

tests/cluster/kafka/test_readers_at_gaps.py has the other gaps, and test_read_grants.py the delayed jobs.
"""

import asyncio
import re
from functools import partial
from types import SimpleNamespace
from unittest.mock import patch

import grpc
import pytest

from quorumlog.client import AsyncClient
from quorumlog.local.addresses import free_addresses
from quorumlog.node.requests.throttle import READING
from quorumlog.proto.batch import Record, encode_batch
from quorumlog.proto.methods import Method
from quorumlog.proto.records_pb2 import ConsumeRecordsRequest
from quorumlog.proto.service_pb2 import (
    AddedPartitions,
    FetchRequest,
    FetchStreamRequest,
    FetchStreamResponse,
    TopicBatch,
)
from tests.support.kafka.wire import Wire
from tests.support.local_node import TIMEOUT_S, error_info
from tests.support.node.access import authority, tls_settings
from tests.support.node.http_api import ENABLED, EVENTS, RECORDS, Raw
from tests.support.waiting import until
from tests.support.web import context_of
from tools.lint import private_read_rules

__all__ = ["authority"]

KEY, VALUE = b"table-7", b"espresso"
SERVED, ENDED = "served", "ended without a record"
LATER_VALUE, LATER = VALUE + b"!", "served only a later record"
WAIT_MS = 60_000


def outcome_of(response):
    """Return which record a response has, if any."""
    if VALUE + b"." in response:
        return SERVED
    return LATER if LATER_VALUE in response else None


async def by_grpc(shop, who, method, request):
    channel = shop.node.channel_as(shop.authority.client(who))
    stub = channel.unary_stream(method) if method.is_stream else channel.unary_unary(method)
    call = stub(request.SerializeToString(), timeout=TIMEOUT_S)
    try:
        if not method.is_stream:
            return outcome_of(await call) or ENDED
        while not (outcome := outcome_of(await call.read())):
            pass
    except grpc.aio.AioRpcError as error:
        return error_info(error).reason
    finally:
        call.cancel()
    return outcome


async def by_fetch_stream(shop, who):
    added = AddedPartitions(topic="orders", partitions=[0], offsets=[0])
    request = FetchStreamRequest(number=1, add=[added], credit_bytes=1 << 20)
    channel = shop.node.channel_as(shop.authority.client(who))
    call = channel.stream_stream(Method.FETCH_STREAM)([request.SerializeToString()], timeout=TIMEOUT_S)
    try:
        while not (outcome := outcome_of(raw := await call.read())):
            if failures := FetchStreamResponse.FromString(raw).failures:
                return failures[0].failure.reason
    except grpc.aio.AioRpcError as error:
        return error_info(error).reason
    finally:
        call.cancel()
    return outcome


async def by_http(shop, who, path, headers):
    async with Raw(shop.node, f"GET {path} HTTP/1.0", headers, context(shop, who)) as request:
        try:
            return outcome_of(await request.until(VALUE) + await request.reader.readexactly(1))
        except asyncio.IncompleteReadError as ended:
            reason = re.search(r'"reason": ?"(\w+)"', ended.partial.decode())
            return reason[1] if reason else ENDED


async def by_kafka(shop, who):
    def fetch():
        with Wire(shop.kafka, tls=context(shop, who)) as wire:
            return wire.fetch("orders", min_bytes=1, max_wait=WAIT_MS)

    found = await asyncio.to_thread(fetch)
    if VALUE in (found.records or b""):
        return SERVED
    return found.error_code.name if found.error_code else ENDED


def context(shop, who):
    return context_of(shop.authority.node("n1").authority, shop.authority.client(who))


def records(method, **fields):
    request = ConsumeRecordsRequest(topic="orders", offset=0, max_wait_ms=WAIT_MS, **fields)
    return partial(by_grpc, method=method, request=request)


# Each reads from offset 0 up to the first record, as a client of its own name.
WAYS = {
    "fetch": partial(by_grpc, method=Method.FETCH, request=FetchRequest(topic="orders", max_wait_ms=WAIT_MS)),
    "fetch-stream": by_fetch_stream,
    "records": records(Method.RECORDS_CONSUME),
    "records-stream": records(Method.RECORDS_CONSUME_STREAM),
    "topic": records(Method.RECORDS_CONSUME, all_partitions=True),
    "topic-stream": records(Method.RECORDS_CONSUME_STREAM, all_partitions=True),
    "http": partial(by_http, path=f"{RECORDS}?offset=0&max_wait_ms={WAIT_MS}", headers={}),
    "events": partial(by_http, path=f"{RECORDS}?offset=0", headers=EVENTS),
    "key-stream": records(Method.RECORDS_CONSUME_STREAM, all_partitions=True, key=KEY),
    "key-events": partial(by_http, path=f"{RECORDS}?partition=0&offset=0&key={KEY.decode()}", headers=EVENTS),
    "page": partial(by_http, path="/topics/orders/tail", headers={}),
    "kafka": by_kafka,
}


@pytest.fixture
async def shop(start_node, authority):
    tls, kafka = authority.client("ops"), free_addresses(1)[0].client
    node = await start_node(tls=tls, kafka__listen=kafka, **tls_settings(authority, "n1"), **ENABLED)
    async with AsyncClient(node.address, tls=tls) as ops:
        await ops.grant("ops", ["admin", "produce", "consume", "redact"])
        grant = await ops.grant("*", ["consume"], topics=["orders"])
        await ops.create_topic("orders")
        yield SimpleNamespace(node=node, authority=authority, ops=ops, kafka=kafka, grant=grant)


async def append(shop, value=VALUE + b"." * 1000):
    header, body = encode_batch([Record(value=value, key=KEY, timestamp_ms=1)])
    await shop.node.produce(TopicBatch(topic="orders", header=header, body=body))


def start(shop):
    return {name: asyncio.ensure_future(way(shop, name)) for name, way in WAYS.items()}


async def start_at_tail(shop):
    reads, tails = start(shop), shop.node.raft_group.tails

    def waiting():
        # The reads of a key share one subscription: that of the topic's watch.
        watches = shop.node.node.services.reads.key_watches._watches.values()
        sharing = sum(sum(map(len, each.followers.values())) - 1 for each in watches)
        return len(tails._notified) + sharing + sum(len(each._waiters) for each in tails._signals.values())

    await until(lambda: waiting() == len(WAYS))
    return reads


async def outcomes(reads):
    return {name: await read for name, read in reads.items()}


def all_of(outcome, **others):
    return dict.fromkeys(WAYS, outcome) | others


@pytest.mark.slow
async def test_a_grant_that_is_revoked_at_the_tail_ends_every_read(shop):
    reads = await start_at_tail(shop)
    await shop.ops.revoke(shop.grant)
    await append(shop)
    assert await outcomes(reads) == all_of("PERMISSION_DENIED", kafka="topic_authorization_failed")


@pytest.mark.slow
async def test_a_grant_that_is_revoked_during_the_wait_for_buffer_space_ends_every_read(shop):
    await append(shop)
    budget = shop.node.grpc.budget
    everything = budget.hold(budget.limit_bytes)
    with patch.object(budget, "reserve", wraps=budget.reserve) as reserve:
        reads = start(shop)
        await reads["page"]  # it needs none
        await until(lambda: reserve.call_count == len(WAYS) - 1)
    await shop.ops.revoke(shop.grant)
    everything.release()
    assert await outcomes(reads) == all_of(
        "PERMISSION_DENIED", kafka="topic_authorization_failed", page=SERVED
    )


async def delete_first_record(shop, how):
    if how == "redact":
        await shop.ops.redact("orders", 0, 0)
    elif how == "trim":
        await shop.ops.trim_topic("orders", before=1)
    else:
        await shop.ops.delete_topic("orders")


@pytest.mark.slow
@pytest.mark.parametrize(
    ("how", "outcome"), [("redact", LATER), ("trim", "OFFSET_OUT_OF_RANGE"), ("delete", "UNKNOWN_TOPIC")]
)
async def test_a_record_that_is_deleted_during_the_wait_for_buffer_space_is_not_served(shop, how, outcome):
    await append(shop)
    await append(shop, LATER_VALUE)
    budget = shop.node.grpc.budget
    everything = budget.hold(budget.limit_bytes)
    with patch.object(budget, "reserve", wraps=budget.reserve) as reserve:
        reads = start(shop)
        await reads["page"]  # it needs none
        await until(lambda: reserve.call_count == len(WAYS) - 1)
    await delete_first_record(shop, how)
    everything.release()
    assert await outcomes(reads) == all_of(outcome, kafka=ENDED, page=SERVED)


@pytest.mark.slow
async def test_a_trimmed_offset_ends_every_read_that_asked_for_it(shop):
    await append(shop)
    await append(shop)
    await shop.ops.trim_topic("orders", before=1)
    assert await outcomes(start(shop)) == all_of(
        "OFFSET_OUT_OF_RANGE", kafka="offset_out_of_range", page=SERVED
    )


@pytest.mark.slow
async def test_every_read_is_charged_and_then_held_back(shop):
    throttle = shop.node.admission.throttle
    await shop.ops.set_quota("*", consume_bytes_per_s=1)
    reads = await start_at_tail(shop)
    await append(shop)
    assert await outcomes(reads) == all_of(SERVED)
    assert {name for name in WAYS if throttle.debt_s(name, READING)} == set(WAYS)
    reads = start(shop)
    unary = dict.fromkeys(("fetch", "records", "topic", "http"), "BUSY") | {"kafka": ENDED}
    await asyncio.gather(*(reads[name] for name in unary))
    await until(lambda: len(throttle._waiters) == len(WAYS) - len(unary))
    await shop.ops.revoke(shop.grant)  # the streams must notice that when the quota lets them continue
    await shop.ops.set_quota("*")
    assert await outcomes(reads) == all_of("PERMISSION_DENIED", **unary)


@pytest.mark.slow
async def test_a_stop_ends_every_read(shop):
    reads = await start_at_tail(shop)
    shop.node.node._parts.services.stop()
    assert await outcomes(reads) == all_of("SHUTTING_DOWN", kafka="not_leader_or_follower", page=ENDED)


@pytest.mark.parametrize(
    ("line", "count"),
    [
        ("self._tails.wait(key)", 1),
        ("raft_group.tails.watch(keys, 1)", 1),
        ("from quorumlog.node.requests.throttle import ASKING, READING", 1),
        ("call.charge(throttle.READING, 1)", 1),
        ("read.quota.wait()", 0),
    ],
)
def test_the_linter_finds_a_reader_with_rules_of_its_own(line, count):
    assert len(list(private_read_rules("node/service/new.py", line))) == count
