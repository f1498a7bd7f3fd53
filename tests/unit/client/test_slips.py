"""Each call and command that takes a position to delete or skip records, crossed with each usual slip."""

import asyncio
import datetime as dt
import pickle
import sys
import time
import warnings
from typing import NamedTuple

import pytest

import quorumlog
from quorumlog.client import AsyncClient, InvalidRequest, OffsetOutOfRange, UnknownOffset
from quorumlog.command.main import main
from tests.support.flavours import synchronous
from tests.support.node.fixtures import node, start_node

__all__ = ["node", "start_node"]

RECORDS = 10
MONTH = dt.timedelta(days=30)
UNKNOWN = OffsetOutOfRange("without metadata").earliest
REFUSED, WARNED = "refused", "warned"


class Slip(NamedTuple):
    position: object
    text: str | None  # the same on the command line, which refuses it
    trim: str
    seek: str


SLIPS = {
    "a negative age": Slip(-MONTH, "@--30d", REFUSED, REFUSED),
    "an age without its sign": Slip("30d", "@30d", REFUSED, REFUSED),
    "a time in the future": Slip(dt.datetime.now(dt.UTC) + MONTH, "@2099-01-01", WARNED, WARNED),
    "a date in the future": Slip("2099-01-01", "@20990101120000", WARNED, WARNED),
    "epoch milliseconds": Slip(1_700_000_000_000, "1700000000000", WARNED, REFUSED),
    "epoch seconds": Slip(1_700_000_000, "1700000000", WARNED, REFUSED),
    "epoch seconds as a float": Slip(1_700_000_000.5, "1700000000.5", REFUSED, REFUSED),
    "a date as a number": Slip(20250131, "20250131", WARNED, REFUSED),
    "the highest number": Slip(sys.maxsize, None, WARNED, REFUSED),
    "an unknown offset": Slip(UNKNOWN, None, REFUSED, REFUSED),
    "an empty value": Slip("", "", REFUSED, REFUSED),
    "a missing value": Slip(None, None, REFUSED, REFUSED),
}


async def fill(client, name="orders"):
    await client.create_topic(name, 2)
    async with client.producer() as producer:
        await producer.send_many(name, [b"record"] * RECORDS, partition=0)
        await producer.send_many(name, [b"record"] * 2, partition=1)
    await client.commit_offsets(name, {(name, 0): 0, (name, 1): 0})
    return name


async def lost(client, name="orders"):
    """Return how many records of the first partition are deleted, and how many the group skips."""
    group = await client.describe_group(name, consistency="linearizable")
    return (await client.beginning_offsets(name))[0], group.offsets[name, 0]


@pytest.fixture(params=[AsyncClient, synchronous], ids=["async", "sync"])
async def client(request, node):
    async with request.param(node.address) as client:
        yield client


async def test_a_call_refuses_each_slip_or_warns_before_it_changes_anything(client):
    await fill(client)
    calls = {
        "trim": lambda position: client.trim_topic("orders", position),
        "dry run": lambda position: client.trim_topic("orders", position, dry_run=True),
        "trim of a partition": lambda position: client.trim_topic("orders", position, partition=0),
        "seek": lambda position: client.seek_group("orders", position),
    }
    for name, slip in SLIPS.items():
        for kind, call in calls.items():
            expected = slip.trim if kind in ("trim", "dry run") else slip.seek
            # The tests turn warnings into errors, so a warning ends the call, too.
            with pytest.raises(FutureWarning if expected == WARNED else InvalidRequest):
                await call(slip.position)
            assert await lost(client) == (0, 0), f"{kind} with {name}"


async def test_a_command_refuses_each_slip(node):
    async with AsyncClient(node.address) as client:
        await fill(client)
        commands = "topic trim orders --yes --before", "group seek orders --execute --to"
        for text in (slip.text for slip in SLIPS.values() if slip.text is not None):
            for command in commands:
                assert await asyncio.to_thread(exit_code, [*command.split(), text, "-s", node.address])
                assert await lost(client) == (0, 0), f"{command} {text}"


def exit_code(arguments):
    try:
        return main(arguments)
    except SystemExit as ended:
        return ended.code


async def test_after_the_warning_a_slip_still_means_all_records(client):
    for number, slip in enumerate(each for each in SLIPS.values() if each.trim == WARNED):
        name = await fill(client, f"orders{number}")
        with pytest.warns(FutureWarning, match='"latest"'):
            assert (await client.trim_topic(name, slip.position)).records == 0
        if slip.seek == WARNED:
            with pytest.warns(FutureWarning, match='"latest"'):
                assert (await client.seek_group(name, slip.position))[name, 0] == RECORDS


async def test_meant_positions_get_no_warning(client):
    await fill(client)
    soon = dt.datetime.now(dt.UTC) + dt.timedelta(seconds=30)  # another host's clock may be ahead
    meant = {"latest": 12, RECORDS: 12, 5: 7, -1: 10, "+1": 2, MONTH: 0, "-30d": 0, soon: 12, "earliest": 0}
    for position, records in meant.items():
        assert (await client.trim_topic("orders", position, dry_run=True)).records == records
    assert await lost(client) == (0, 0)


def test_the_warning_names_the_line_of_the_call(tmp_path):
    async def trim_async():
        async with quorumlog.open_async(tmp_path) as log:
            await log.trim_topic("orders", 5)

    with warnings.catch_warnings(record=True, action="always") as caught:
        with quorumlog.open(tmp_path) as log:
            log.create_topic("orders")
            log.commit_offsets("group", {("orders", 0): 0})
            log.trim_topic("orders", 5)
            log.seek_group("group", "2099-01-01")
        asyncio.run(trim_async())
    assert [each.filename for each in caught if each.category is FutureWarning] == [__file__] * 3


async def test_a_plan_deletes_its_own_records_and_no_later_ones(client):
    await fill(client)
    plan = await client.trim_topic("orders", -2, dry_run=True)
    assert (plan.offsets, plan.records) == ({0: range(8), 1: range(0)}, 8)
    await client.add_partitions("orders", 3)
    for partition in range(3):
        await client.append("orders", b"later", partition=partition)
    assert [each.records for each in (await client.trim_topic("orders", plan)).partitions] == [3, 3, 1]
    for name, options in (await fill(client, "other"), {}), ("orders", {"partition": 0}):
        with pytest.raises(InvalidRequest):
            await client.trim_topic(name, plan, **options)


async def test_consumers_accept_the_slips_that_only_move_a_reader(client):
    await fill(client)
    for start in (-MONTH, "2099-01-01"):
        async with client.consumer("orders", start=start, end="latest") as consumer:
            assert [record async for record in consumer] == []
    assert await client.offsets_for_time("orders", int(time.time() + 3600) * 1000) == {0: RECORDS, 1: 2}


async def test_no_call_takes_an_unknown_offset_for_a_position(node):
    async def first(**options):
        async with client.consumer("orders", **options) as consumer:
            await consumer.getone()

    async def seek(offset):
        async with client.consumer("orders") as consumer:
            await consumer.seek("orders", 0, offset)

    async def guard(name, *arguments):
        getattr(client.transaction(), name)("orders", 0, *arguments)

    unknown = pickle.loads(pickle.dumps(UNKNOWN))
    assert (type(unknown), unknown) == (UnknownOffset, -1)
    async with AsyncClient(node.address) as client:
        await fill(client)
        for call in (
            lambda: first(start=unknown),
            lambda: first(end=unknown),
            lambda: first(end={0: unknown, 1: unknown}),
            lambda: seek(unknown),
            lambda: guard("expect_end", unknown),
            lambda: guard("expect_unchanged", b"key", unknown),
            lambda: client.scan("orders", start=unknown),
            lambda: client.scan("orders", start={0: unknown}),
            lambda: client.read("orders", unknown, partition=0),
            lambda: client.read_many("orders", unknown, 1, partition=0),
            lambda: client.append("orders", b"", partition=0, expected_end=unknown),
            lambda: client.redact("orders", 0, unknown),
            lambda: client.group_offsets_at("orders", unknown),
            lambda: client.seek_group("orders", {("orders", 0): unknown}),
            lambda: client.commit_offsets("orders", {("orders", 0): unknown}),
        ):
            with pytest.raises(InvalidRequest):
                await call()


async def test_a_failed_delivery_has_an_unknown_offset(node):
    offsets = []
    async with AsyncClient(node.address) as client:
        await fill(client)
        async with client.producer(on_delivery=lambda error, sent: offsets.append(sent.offset)) as producer:
            with pytest.raises(quorumlog.client.GuardFailed):
                await producer.send("orders", b"", partition=0, expected_end=0)
    assert [type(offset) for offset in offsets] == [UnknownOffset]
