"""Conversions of the Records service yield to the event loop, and report undecodable batches."""

import asyncio
from concurrent.futures import ThreadPoolExecutor

import pytest

from quorumlog.node.base.conversion_budget import ConversionBudget
from quorumlog.node.base.refusal import Refusal
from quorumlog.node.service.records.unpacking import Page, Unpacker
from quorumlog.proto.batch import encode_values
from quorumlog.proto.reason import Reason
from quorumlog.proto.records_pb2 import ConsumeRecordsRequest, ConsumeRecordsResponse
from quorumlog.proto.records_pb2_grpc import RecordsStub
from quorumlog.storage.format.offset_index import BatchRow
from tests.support.records import values, write
from tests.support.work import counting


@pytest.mark.slow
@pytest.mark.parametrize(
    ("callers", "records"),
    [(1, [{"key": b"k"}] * 20_000), (1, [{"headers": [{"name": "h"}] * 20_000}]), (40, [bytes(30)] * 600)],
    ids=["records", "headers", "callers"],
)
async def test_the_work_in_one_turn_of_the_loop_is_bounded(start_node, callers, records):
    node = await start_node()
    await node.create("orders")
    stub = RecordsStub(node.channel)
    streams = [stub.ConsumeStream(ConsumeRecordsRequest(topic="orders")) for _ in range(callers)]
    await asyncio.gather(*(each.read() for each in streams))
    with counting("service/records/") as work:
        await stub.Produce(write("orders", *records))
        responses = await asyncio.gather(*(each.read() for each in streams))
    assert all(each.records for each in responses)
    assert work.total > 60_000
    assert work.longest_step < 15_000
    for each in streams:
        each.cancel()


async def test_an_undecodable_batch_ends_a_page_and_then_names_the_next_offset():
    header, body = encode_values([b"a", b"b"], 0)
    good, bad = (BatchRow.of(header, 1, 0, 0, 0), body), (BatchRow.of(header, 2, 2, 0, 0), body[:3])
    with ThreadPoolExecutor(1) as executor:
        unpacker, response = Unpacker(ConversionBudget(executor, lambda: 0).reads), ConsumeRecordsResponse()
        assert await unpacker.fill(Page(0, range(4), 10, 1_000, response), [good, bad]) == 2
        assert [each.value for each in response.records] == [b"a", b"b"]
        with pytest.raises(Refusal) as raised:
            await unpacker.fill(Page(0, range(2, 4), 10, 1_000, ConsumeRecordsResponse()), [bad])
    refused = raised.value.refused
    assert refused.reason is Reason.DATA_DAMAGED
    assert dict(refused.metadata) == {"partition": "0", "base_offset": "2", "next_offset": "4"}


async def test_equal_small_reads_are_converted_once_until_the_log_changes(start_node):
    node = await start_node()
    await node.create("orders")
    stub = RecordsStub(node.channel)

    async def read(**fields):
        response = await stub.Consume(ConsumeRecordsRequest(topic="orders", **fields))
        return values(response.records), response.next_offset

    await stub.Produce(write("orders", b"a", b"b"))
    assert await read(max_records=1) == ([b"a"], 1)
    assert await read(offset=1, max_records=1) == ([b"b"], 2)
    with counting("records/unpacking.py") as first:
        assert await read() == ([b"a", b"b"], 2)
    with counting("records/unpacking.py") as later:
        assert [await read() for _ in range(10)] == [([b"a", b"b"], 2)] * 10
    assert later.total < 5 * first.total  # the node may append entries of its own
    await stub.Produce(write("orders", b"c"))
    assert await read() == ([b"a", b"b", b"c"], 3)
