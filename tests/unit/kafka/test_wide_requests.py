"""Many requests that each list a thousand partitions hold up neither Raft nor other clients."""

import asyncio
import struct

import pytest

from quorumlog.local.addresses import free_addresses
from quorumlog.node.base.yield_budget import SharedYieldBudget, TurnAllowance
from quorumlog.node.kafka.handlers import fetch as handler
from quorumlog.node.requests.request_budget import SMALL_BYTES
from tests.support.kafka.fetching import ask
from tests.support.kafka.wire import batch, body, fetching, framed, header
from tests.support.local_node import TIMEOUT_S
from tests.support.node.fixtures import start_node  # noqa: F401
from tests.support.waiting import until
from tests.support.work import counting

NUMBERS = range(1_000)
FOR_EVER = {"min_bytes": 1 << 20, "max_wait": int(3 * TIMEOUT_S * 1000)}
WIDE = {
    "Fetch": (12, fetching("t", dict.fromkeys(NUMBERS, 0)) | {"max_bytes": 2_000}),
    "ListOffsets": (
        1,
        {
            "topics": [
                {"name": "t", "partitions": [{"partition_index": n, "timestamp": -1} for n in NUMBERS[:500]]}
            ]
        },
    ),
    "OffsetFetch": (7, {"group_id": "g", "topics": [{"name": "t", "partition_indexes": list(NUMBERS)}]}),
}


@pytest.fixture
def address():
    return free_addresses(1)[0].client


@pytest.fixture
async def node(start_node, address):  # noqa: F811
    node = await start_node(kafka__listen=address)
    await node.create("t", len(NUMBERS))
    partitions = [{"index": each, "records": batch(b"v")} for each in NUMBERS]
    topics = [{"name": "t", "partition_data": partitions}]
    await ask(address, lambda wire: wire.call("Produce", 9, acks=-1, timeout=10_000, topic_data=topics))
    return node


@pytest.fixture
async def send(address):
    """Sends a request on each of several new connections at once, and returns tasks for the responses."""
    writers, tasks = [], []

    async def response(reader):
        return await reader.readexactly(struct.unpack(">i", await reader.readexactly(4))[0])

    async def send(count, api, version, fields):
        frame = framed(header(api, version, 1, "wide") + body(api, version, **fields))
        connections = [await asyncio.open_connection(*address.split(":")) for _ in range(count)]
        for reader, writer in connections:
            writer.write(frame)
            writers.append(writer)
            tasks.append(asyncio.create_task(response(reader)))
        return tasks[-count:]

    yield send
    for task in tasks:
        task.cancel()
    for writer in writers:
        writer.close()


@pytest.mark.parametrize("api", WIDE)
async def test_a_burst_does_no_more_in_one_turn_than_a_few_requests(node, send, api):
    async def longest_step(count):
        with counting("node/kafka/") as work:
            responses = await asyncio.gather(*await send(count, api, *WIDE[api]))
        assert len(set(responses)) == 1
        return work.longest_step

    await longest_step(1)  # it builds the codec
    assert await longest_step(12) < 3 * await longest_step(1)


async def test_a_full_response_looks_up_no_further_batches(node, send, monkeypatch):
    looked_up, select = [], handler.select_stored
    monkeypatch.setattr(handler, "select_stored", lambda *given: looked_up.append(given) or select(*given))
    version, fields = WIDE["Fetch"]
    await asyncio.gather(*await send(1, "Fetch", version, fields | FOR_EVER | {"max_bytes": 1}))
    assert len(looked_up) == 1


@pytest.mark.parametrize(("offset", "is_small"), [(1, True), (0, False)], ids=["at the end", "with records"])
async def test_a_long_poll_is_charged_for_its_partitions_with_records(node, send, offset, is_small):
    await send(1, "Fetch", 12, fetching("t", dict.fromkeys(NUMBERS, offset)) | FOR_EVER)
    await until(node.raft_group.tails.is_awaited)
    assert (node.node.services.admission.memory.used_bytes < SMALL_BYTES) == is_small


async def test_a_long_poll_ends_when_a_write_needs_its_memory(node, address, send, monkeypatch):
    monkeypatch.setattr(handler, "_POLL_S", 0.02)
    (fetched,) = await send(1, "Fetch", 12, fetching("t", dict.fromkeys(NUMBERS, 1)) | FOR_EVER)
    await until(node.raft_group.tails.is_awaited)
    pool = node.node.services.admission.memory.small
    pool.limit_bytes = pool.used_bytes
    async with asyncio.timeout(5):  # after 10 s, the budget would disconnect a client
        assert await ask(address, lambda wire: wire.produce("t", batch(b"w")).base_offset) == 1
    assert await fetched


async def test_tasks_that_share_an_allowance_finish_in_order_and_a_small_one_does_not_wait():
    allowance, steps = TurnAllowance(2_000), []

    async def work(name, portions):
        budget = SharedYieldBudget(allowance)
        for _ in range(portions):
            await budget.spend(500)
        steps.append(name)

    await asyncio.gather(work("first", 30), work("second", 10), work("third", 10), work("small", 1))
    assert steps == ["small", "first", "second", "third"]
