"""Each call and command that takes a position to delete or skip records, crossed with each usual slip."""

import asyncio
import datetime as dt
import pickle
import sys
import time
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
NOW = dt.datetime.now(dt.UTC)


class Slip(NamedTuple):
    position: object
    text: str | None  # the same on the command line, which refuses it
    advice: str = "expected"  # a part of the error's text


SLIPS = {
    "a negative age": Slip(-MONTH, "@--30d", "-30d"),
    "an age without its sign": Slip("30d", "@30d"),
    "a time in the future": Slip(NOW + MONTH, "@2099-01-01T00:00Z", '"latest"'),
    "a date in the future": Slip("2099-01-01", "@20990101120000", "time zone"),
    "a naive time": Slip(NOW.replace(tzinfo=None) - MONTH, "@2020-01-31T12:00", "time zone"),
    "a naive time as text": Slip("2020-01-31T12:00", "@2020-01-31", "time zone"),
    "epoch milliseconds": Slip(1_700_000_000_000, "1700000000000", "never a time"),
    "epoch seconds": Slip(1_700_000_000, "1700000000", "never a time"),
    "epoch seconds as a float": Slip(1_700_000_000.5, "1700000000.5"),
    "a date as a number": Slip(20250131, "20250131", "never a time"),
    "the offset after the end": Slip(RECORDS + 1, str(RECORDS + 1), '"latest"'),
    "the highest number": Slip(sys.maxsize, None, '"latest"'),
    "an unknown offset": Slip(UNKNOWN, None),
    "an empty value": Slip("", ""),
    "a missing value": Slip(None, None),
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


async def test_a_call_refuses_each_slip_before_it_changes_anything(client):
    await fill(client)
    calls = {
        "trim": lambda position: client.trim_topic("orders", position),
        "dry run": lambda position: client.trim_topic("orders", position, dry_run=True),
        "trim of a partition": lambda position: client.trim_topic("orders", position, partition=0),
        "seek": lambda position: client.seek_group("orders", position),
    }
    for name, slip in SLIPS.items():
        for kind, call in calls.items():
            with pytest.raises(InvalidRequest, match=slip.advice):
                await call(slip.position)
            assert await lost(client) == (0, 0), f"{kind} with {name}"


async def test_a_command_refuses_each_slip(node):
    async with AsyncClient(node.address) as client:
        await fill(client)
        commands = "topic trim orders --yes --before", "group seek orders --execute --to"
        for text in ("2", *(slip.text for slip in SLIPS.values() if slip.text is not None)):
            for command in commands:
                assert await asyncio.to_thread(exit_code, [*command.split(), text, "-s", node.address])
                assert await lost(client) == (0, 0), f"{command} {text}"


def exit_code(arguments):
    try:
        return main(arguments)
    except SystemExit as ended:
        return ended.code


async def test_a_time_half_a_minute_ahead_is_in_the_future(client):
    await fill(client)
    with pytest.raises(InvalidRequest, match="future"):
        await client.trim_topic("orders", dt.datetime.now(dt.UTC) + dt.timedelta(seconds=30))


async def test_an_offset_applies_to_only_one_partition(client):
    await fill(client)
    with pytest.raises(InvalidRequest, match="partition=N"):
        await client.trim_topic("orders", 2)  # both partitions have this offset
    with pytest.raises(InvalidRequest, match=r"\(topic, partition\): offset"):
        await client.seek_group("orders", 2)
    assert await lost(client) == (0, 0)
    await client.seek_group("orders", {("orders", 0): 3})
    await client.trim_topic("orders", 2, partition=0)
    assert await lost(client) == (2, 3)


async def test_meant_positions_are_accepted(client):
    await fill(client)
    now = dt.datetime.now(dt.UTC) + dt.timedelta(milliseconds=500)  # another host's clock may be ahead
    meant = {"latest": 12, 0: 0, -2: 8, "+1": 2, MONTH: 0, "-30d": 0, now: 12, "2020-01-31T12:00Z": 0}
    for position, records in meant.items():
        assert (await client.trim_topic("orders", position, dry_run=True)).records == records
        assert sum((await client.group_offsets_at("orders", position)).values()) == records
    assert await lost(client) == (0, 0)


def test_an_embedded_log_takes_an_offset_for_its_only_partition(tmp_path):
    with quorumlog.open(tmp_path) as log:
        log.create_topic("orders")
        log.producer().send_many("orders", [b"record"] * 3)
        log.commit_offsets("group", {("orders", 0): 0})
        with pytest.raises(InvalidRequest, match="past the end offset 3"):
            log.trim_topic("orders", 4)
        assert log.seek_group("group", 3) == {("orders", 0): 3}
        assert log.trim_topic("orders", 2).records == 1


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
