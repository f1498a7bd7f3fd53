"""Key guards against a real node: in transactions, and behind tables."""

from __future__ import annotations

import asyncio
from collections.abc import AsyncIterator
from pathlib import Path
from unittest.mock import patch

import pytest

import quorumlog
from quorumlog.client import AsyncClient, GuardFailed, InvalidRequest, UnknownOption, WrongType
from quorumlog.node.service.appending import append_request
from quorumlog.proto.partitioning import partition_of_key

KEY = b"ada"
HOME = partition_of_key(KEY, 4)
AWAY = (HOME + 1) % 4


@pytest.fixture
async def log(tmp_path: Path) -> AsyncIterator[AsyncClient]:
    async with quorumlog.open_async(tmp_path / "log") as log:
        assert (await log.create_topic("users", key_guards=True)).key_guards
        yield log


async def put_if_unchanged(log: AsyncClient, key: str, offset: int) -> None:
    async with log.transaction(key_serializer=str.encode) as transaction:
        transaction.expect_unchanged("users", 0, key, offset)
        transaction.send("users", b"value", key)


async def test_a_guard_sees_the_keys_of_any_producer(log: AsyncClient) -> None:
    async with log.producer(compression_type="zstd") as producer:
        await producer.send("users", b"requires a key")
        await producer.send("users", bytes(1_000), b"ada")
    await put_if_unchanged(log, "", 0)
    for key, offset in (("ada", 1), ("", 2)):
        with pytest.raises(GuardFailed, match=f"the key was written at offset {offset}") as failed:
            await put_if_unchanged(log, key, 0)
        assert (failed.value.expected, failed.value.actual) == (0, 3)
    await put_if_unchanged(log, "ada", 2)


async def commits(log, guard, send=(), **options):
    try:
        async with log.transaction(**options) as transaction:
            transaction.expect_unchanged("accounts", key=KEY, offset=0, **guard)
            transaction.send("accounts", b"withdrawal", KEY, **dict(send))
    except GuardFailed:
        return False
    return True


@pytest.mark.parametrize(
    ("guard", "send", "options"),
    [
        ({}, {}, {}),
        ({"partition": HOME}, {}, {}),
        ({}, {"partition": AWAY}, {}),
        ({"partition": AWAY}, {"partition": AWAY}, {}),
        ({}, {}, {"partitioner": lambda key, count: AWAY}),
    ],
)
async def test_only_one_of_two_writers_of_a_guarded_key_commits(log, guard, send, options):
    await log.create_topic("accounts", 4, key_guards=True)
    assert [await commits(log, guard, send, **options) for _ in range(2)] == [True, False]


async def test_a_guard_that_misses_the_partition_of_its_key_is_refused(log):
    await log.create_topic("accounts", 4, key_guards=True)
    with pytest.raises(InvalidRequest):
        await commits(log, {"partition": AWAY})
    with pytest.raises(InvalidRequest):
        await commits(log, {"partition": HOME}, partitioner=lambda key, count: AWAY)
    assert (await log.describe_topic("accounts")).records == 0
    assert await commits(log, {"partition": AWAY}, {"partition": HOME}), "both partitions were named"
    async with log.transaction() as transaction:
        transaction.expect_unchanged("accounts", AWAY, KEY, 0)
        transaction.expect_end("accounts", HOME, 1)  # this one covers all keys
        transaction.send("accounts", b"withdrawal", KEY)


async def test_a_guard_without_a_partition_finds_a_key_that_the_transaction_does_not_write(log):
    async def bill():
        async with log.transaction() as transaction:
            transaction.expect_unchanged("accounts", key=KEY, offset=0)
            transaction.send("users", b"bill")

    await log.create_topic("accounts", 4, key_guards=True)
    await bill()
    await log.append("accounts", b"closed", KEY)
    with pytest.raises(GuardFailed):
        await bill()
    with pytest.raises(WrongType):
        log.transaction().expect_unchanged("accounts", key=KEY)


async def test_without_hashes_any_write_fails_a_guard(log: AsyncClient) -> None:
    with patch.object(append_request, "KEY_HASHES_MAX", 0):
        await put_if_unchanged(log, "ada", 0)
    with pytest.raises(GuardFailed, match="before offset 1: older writes are no longer tracked"):
        await put_if_unchanged(log, "bob", 0)
    await log.alter_topic("users", key_guards=False)
    await put_if_unchanged(log, "ada", 1)
    with pytest.raises(GuardFailed, match="key_guards is off"):
        await put_if_unchanged(log, "bob", 1)


@pytest.mark.slow
async def test_no_update_is_lost_while_segments_end_and_the_setting_changes(tmp_path: Path) -> None:
    async def count() -> None:
        async with log.table("users") as users:
            for number in range(12):
                await users.update(b"%d" % (number % 2), lambda value: (value or b"") + b"x")
                await log.alter_topic("users", key_guards=number % 4 != 3)

    async with quorumlog.open_async(tmp_path / "log", settings={"log.segment_entries": 20}) as log:
        await log.create_topic("users", key_guards=True)
        await asyncio.gather(*(count() for _ in range(4)))
        async with log.table("users") as users:
            assert sorted(await users.items()) == [(b"0", b"x" * 24), (b"1", b"x" * 24)]


async def test_more_partitions_must_be_forced(log: AsyncClient) -> None:
    with pytest.raises(InvalidRequest, match="conditional writes per key"):
        await log.add_partitions("users", 2)
    assert len((await log.add_partitions("users", 2, force=True)).partitions) == 2


async def test_mistakes_are_named(log: AsyncClient) -> None:
    with pytest.raises(UnknownOption, match="expected true or false"):
        await log.alter_topic("users", config={"key_guards": "no"})
    with pytest.raises(WrongType, match="expected a key"):
        log.transaction().expect_unchanged("users", 0, None, 0)  # type: ignore[arg-type]
