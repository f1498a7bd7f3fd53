"""Produce requests that wait on a connection share a proposal and a write, but not their outcomes."""

import asyncio
from unittest.mock import patch

import pytest
from kio.schema.errors import ErrorCode

from quorumlog.client import AsyncClient
from quorumlog.local.addresses import free_addresses
from quorumlog.node.base.conversion_budget import Permit
from quorumlog.node.kafka import connection
from quorumlog.node.kafka.connection import KafkaConnection
from quorumlog.node.requests import admission
from quorumlog.node.requests.request_budget import SMALL_BYTES
from quorumlog.node.service.batch_contents import BatchContents
from tests.support.kafka.fetching import APPEND_TIME, ask
from tests.support.kafka.transactional import TRANSACTIONAL, Transactional, read
from tests.support.kafka.wire import Closed, Record, Wire, batch, body, production, values_of
from tests.support.node.fixtures import start_node  # noqa: F401
from tests.support.waiting import until

COUNT = 20


@pytest.fixture
def address():
    return free_addresses(1)[0].client


@pytest.fixture
async def node(start_node, address):  # noqa: F811
    node = await start_node(kafka__listen=address)
    await node.create("t", 4)
    return node


@pytest.fixture
def proposed(node, monkeypatch):
    """The number of commands in each proposal of a Produce handler."""
    counts, submit = [], node.engine.submit

    def counted(proposal, *arguments):
        counts.append(proposal.command_count)
        submit(proposal, *arguments)

    monkeypatch.setattr(node.engine, "submit", counted)
    return counts


def send_all(wire, requests, version=9):
    with wire.together():
        for each in requests:
            wire.send("Produce", version, **each)


def results_of(wire, count):
    return [wire.receive().responses[0].partition_responses[0] for _ in range(count)]


def produce_all(wire, requests, version=9):
    send_all(wire, requests, version)
    return results_of(wire, len(requests))


def numbered(count=COUNT, size=0, **fields):
    return [production("t", batch(b"%d" % number + bytes(size))) | fields for number in range(count)]


@pytest.mark.parametrize("version", [3, 7, 9, 11])
async def test_requests_for_several_topics_share_a_proposal_and_a_write(node, address, proposed, version):
    await node.create("u", 4)
    places = [(name, partition) for _ in range(3) for partition in range(4) for name in "tu"]
    requests = [production(name, batch(b"a", b"b"), partition) for name, partition in places]

    def produce(wire):
        send_all(wire, requests, version)
        topics = [wire.receive().responses[0] for _ in requests]
        return [(each.name, x.index, x.base_offset) for each in topics for x in each.partition_responses]

    with patch.object(KafkaConnection, "_send", autospec=True, side_effect=KafkaConnection._send) as send:
        results = await ask(address, produce)
    assert results == [(*place, number // 8 * 2) for number, place in enumerate(places)]
    assert (proposed, send.call_count) == ([len(places)], 1)


@pytest.mark.parametrize(
    "configs",
    [{"cleanup.policy": "compact"}, APPEND_TIME, {"max.message.bytes": "1000"}],
    ids=["compacted", "append time", "size limit"],
)
async def test_a_topic_rule_does_not_separate_the_requests(node, address, proposed, configs):
    await ask(address, lambda wire: wire.create("ruled", configs=configs))
    requests = [production("ruled", batch(Record(b"v", b"k"), codec=number % 5)) for number in range(COUNT)]
    results = await ask(address, lambda wire: produce_all(wire, requests))
    assert ([each.base_offset for each in results], proposed) == (list(range(COUNT)), [COUNT])


async def test_small_batches_for_a_compacted_topic_are_checked_without_being_decoded(node, address):
    await ask(address, lambda wire: wire.create("c", configs={"cleanup.policy": "compact"}))
    requests = [production("c", batch(Record(b"v", key), Record(None, b"k"))) for key in (b"k", b"", None)]
    with patch.object(BatchContents, "of", wraps=BatchContents.of) as decode:
        results = await ask(address, lambda wire: produce_all(wire, requests))
    assert [each.error_code for each in results] == [0, 0, ErrorCode.invalid_record]
    assert decode.call_count == 1


async def test_a_small_batch_needs_no_thread_however_well_it_compresses(node, address):
    requests = [production("t", batch(bytes(4_000), codec=codec)) for codec in range(1, 5)]
    with patch.object(Permit, "run_in_thread") as run_in_thread:
        results = await ask(address, lambda wire: produce_all(wire, requests))
    assert ([each.base_offset for each in results], run_in_thread.call_count) == ([0, 1, 2, 3], 0)


@pytest.mark.parametrize("count", [1, COUNT])
async def test_requests_that_need_not_wait_get_no_task(node, address, count):
    with patch.object(connection, "spawn", wraps=connection.spawn) as spawn:
        results = await ask(address, lambda wire: produce_all(wire, numbered(count)))
    assert ([each.base_offset for each in results], spawn.call_count) == (list(range(count)), 0)


async def test_a_refused_batch_fails_no_other(node, address, proposed):
    def produce(wire):
        wire.create("compacted", configs={"cleanup.policy": "compact"})
        producer_id = wire.call("InitProducerId", 4).producer_id
        sequenced = [
            production("t", batch(b"%d" % each, producer=(producer_id, 0, each))) for each in range(4)
        ]
        requests = [
            sequenced[0],
            production("t", batch(b"corrupt")[:-1] + b"!"),
            sequenced[1],
            production("absent", batch(b"v")),
            sequenced[3],
            production("t", batch(b"v"), 4),
            sequenced[0],
            production("compacted", batch(Record(b"v", b"k"), b"no key")),
            sequenced[2],
        ]
        return produce_all(wire, requests), values_of(wire.fetch("t"))

    results, stored = await ask(address, produce)
    assert [each.error_code or each.base_offset for each in results] == [
        0,
        ErrorCode.corrupt_message,
        1,
        ErrorCode.unknown_topic_or_partition,
        ErrorCode.out_of_order_sequence_number,
        ErrorCode.unknown_topic_or_partition,
        0,
        ErrorCode.invalid_record,
        2,
    ]
    assert [each.batch_index for each in results[7].record_errors] == [1]
    assert (stored, proposed) == ([b"0", b"1", b"2"], [5])


async def test_transactional_requests_share_a_proposal(node, address, proposed):
    def produce(wire):
        producer = Transactional(wire)
        assert producer.add("t", 0, 1, 2) == [0, 0, 0]
        made = batch(b"v", producer=(producer.producer_id, producer.epoch, 0), attributes=TRANSACTIONAL)
        requests = [production("t", made, each) | {"transactional_id": "tx"} for each in (0, 3, 1, 2)]
        codes = [each.error_code for each in produce_all(wire, requests)]
        before = read(wire, "t", 2)[0]
        producer.commit()
        return codes, before, [read(wire, "t", each)[0] for each in range(4)]

    codes, before, after = await ask(address, produce)
    assert (codes, proposed) == ([0, ErrorCode.invalid_txn_state, 0, 0], [4])
    assert (before, after) == ([], [[b"v"], [b"v"], [b"v"], []])


async def test_requests_with_acks_0_share_a_proposal_and_outlive_their_connection(node, address, proposed):
    await ask(address, lambda wire: send_all(wire, numbered(acks=0)))
    await until(lambda: node.raft_group.reader.place("t", 0).partition.next_offset == COUNT)
    assert await ask(address, lambda wire: values_of(wire.fetch("t"))) == [b"%d" % n for n in range(COUNT)]
    assert proposed == [COUNT]
    await until(lambda: not node.admission.memory.used_bytes)


async def test_with_acks_0_no_request_after_a_refused_one_is_stored(node, address, proposed):
    def produce(wire):
        with wire.together():
            for each in *numbered(3), production("t", b"short"), *numbered(2):
                wire.send("Produce", 9, **each | {"acks": 0})
            wire.send("Produce", 7, **production("t", batch(b"not joined")) | {"acks": 0})
        return wire.is_closed()

    node.engine.hold()
    assert await ask(address, produce)
    node.engine.release()
    assert proposed == [3]


async def test_a_request_with_another_head_or_api_is_not_joined_and_keeps_its_place(node, address, proposed):
    def produce(wire):
        with wire.together():
            for fields in {}, {}, {"acks": 2}, {"acks": 1}, {"acks": 1, "timeout": 9_000}:
                wire.send("Produce", 9, **production("t", batch(b"v")) | fields)
            wire.send("ApiVersions", 0)
            for version in 9, 9, 7:
                wire.send("Produce", version, **production("t", batch(b"v")))
        first, _ = results_of(wire, 5), wire.receive()
        return [each.error_code or each.base_offset for each in first + results_of(wire, 3)]

    assert await ask(address, produce) == [0, 1, ErrorCode.invalid_required_acks, 2, 3, 4, 5, 6]
    assert proposed == [2, 1, 1, 2, 1]


async def test_nothing_is_appended_from_a_malformed_request_on(node, address, proposed):
    def produce(wire):
        with wire.together():
            for cut in 0, 0, 9, 0:
                raw = body("Produce", 9, **production("t", batch(b"v")))
                wire.send_body("Produce", 9, raw[: len(raw) - cut])
        with pytest.raises(Closed):
            results_of(wire, 3)

    await ask(address, produce)
    await until(lambda: not node.admission.memory.used_bytes)
    assert proposed == [2]


@pytest.mark.parametrize("quota", [{"produce_bytes_per_s": 5_000}, {"requests_per_s": 5}], ids=str)
async def test_the_request_that_exceeds_a_quota_is_not_joined_and_is_throttled(
    node, address, proposed, quota
):
    async with AsyncClient(node.address) as client:
        await client.set_quota("*", **quota)

    def produce(wire):
        send_all(wire, numbered(30, 1_000))
        throttled = []
        while not any(throttled):
            throttled.append(bool(wire.receive().throttle_time))
        return throttled

    throttled = await ask(address, produce)
    assert 1 < proposed[0] < len(throttled) < 10


async def test_requests_within_their_quotas_are_joined(node, address, proposed):
    async with AsyncClient(node.address) as client:
        await client.set_quota("*", produce_bytes_per_s=1_000_000, requests_per_s=1_000)
    await ask(address, lambda wire: produce_all(wire, numbered()))
    assert proposed == [COUNT]


async def test_joined_requests_hold_their_memory_until_their_outcome(node, address, proposed):
    memory = node.admission.memory
    with Wire(address) as staying, Wire(address) as leaving:
        node.engine.hold()
        for wire in staying, leaving:
            send_all(wire, numbered(size=1_000))
        await until(lambda: proposed == [COUNT, COUNT])
        assert memory.used_bytes > 2 * COUNT * 1_000
        leaving.close()
        node.engine.release()
        assert not any(each.error_code for each in await asyncio.to_thread(results_of, staying, COUNT))
        await until(lambda: not memory.used_bytes)


@pytest.mark.parametrize(("first", "expected"), [(1, [1, 1, 1, 1]), (COUNT, [COUNT, 3])])
async def test_only_a_flood_of_requests_makes_the_next_ones_gather(node, address, proposed, first, expected):
    with Wire(address) as wire:
        node.engine.hold()
        send_all(wire, numbered(first))
        await until(lambda: proposed)
        for request in numbered(3):
            wire.send("Produce", 9, **request)
            await ask(address, lambda other: other.call("ApiVersions", 0))  # the node has had time to read
        node.engine.release()
        results = await asyncio.to_thread(results_of, wire, first + 3)
    assert ([each.base_offset for each in results], proposed) == (list(range(first + 3)), expected)


async def test_no_request_is_joined_while_memory_is_scarce(node, address, proposed, monkeypatch):
    monkeypatch.setattr(node.admission.memory.small, "limit_bytes", 8_000)
    results = await ask(address, lambda wire: produce_all(wire, numbered(size=1_000)))
    assert [each.base_offset for each in results] == list(range(COUNT))
    assert max(proposed) <= 3


async def test_a_long_backlog_is_cut_into_proposals_and_keeps_its_order(node, address, proposed):
    requests = numbered(1_000)
    requests[400] = production("t", batch(bytes(2 * SMALL_BYTES)))
    results = await ask(address, lambda wire: produce_all(wire, requests))
    assert [each.base_offset for each in results] == list(range(len(requests)))
    assert 1 < max(proposed) < 400


async def test_all_requests_of_a_proposal_wait_for_space_in_the_queue(node, address, proposed, monkeypatch):
    asked = []
    monkeypatch.setattr(admission, "_POLL_S", 0.01)
    monkeypatch.setattr(node.engine, "has_capacity", lambda _, size: asked.append(size) or len(asked) > 3)
    results = await ask(address, lambda wire: produce_all(wire, numbered(size=1_000)))
    assert ([each.base_offset for each in results], proposed) == (list(range(COUNT)), [COUNT])
    assert asked[-1] > COUNT * 1_000


async def test_an_unknown_outcome_is_reported_for_every_batch_of_the_proposal(node, address):
    def produce(wire):
        return produce_all(wire, [*numbered(2, timeout=50), production("t", b"short") | {"timeout": 50}])

    node.engine.hold()
    results = await ask(address, produce)
    node.engine.release()
    assert [each.error_code for each in results] == [
        *[ErrorCode.request_timed_out] * 2,
        ErrorCode.invalid_record,
    ]
