"""Every call with `if_unchanged` takes the same values, in both flavours."""

import asyncio
from contextlib import nullcontext

import pytest

import quorumlog
from quorumlog import GuardFailed, InvalidRequest, WrongType

KEY = b"ada"


async def by_append(log, read):
    await log.append("t", b"new", KEY, if_unchanged=read)


async def by_send(log, read):
    async with log.transaction() as transaction:
        transaction.send("t", b"new", KEY, if_unchanged=read)


async def by_expect_newest(log, read):
    async with log.transaction() as transaction:
        transaction.expect_newest("t", KEY, read)
        transaction.send("t", b"new", KEY)


async def by_put(log, read):
    async with log.table("t") as table:
        await table.put(KEY, b"new", if_unchanged=read)


async def versions(log, topic="t", key=KEY):
    """Write a key, and return its record in each form."""
    written = await log.append(topic, b"old", key)
    async with log.table(topic) as table:
        return {
            "record": await log.read_last(topic, key),
            "entry": await table.entry(key),
            "metadata": written,
        }


async def values(log):
    return [each.value for each in await log.read_key("t", KEY)]


each_write = pytest.mark.parametrize("write", [by_append, by_send, by_expect_newest, by_put])
each_form = pytest.mark.parametrize("form", ["record", "entry", "metadata"])


@pytest.fixture
async def log(tmp_path):
    async with quorumlog.open_async(tmp_path) as opened:
        await opened.create_topic("t")
        yield opened


@each_write
@each_form
async def test_a_version_allows_one_write(log, write, form):
    read = (await versions(log))[form]
    await log.append("t", b"other", b"bob")
    await write(log, read)
    with pytest.raises(GuardFailed):
        await write(log, read)
    assert await values(log) == [b"old", b"new"]


@each_write
async def test_a_version_of_a_deleted_topic_has_changed(log, write):
    stale = await versions(log)
    await log.delete_topic("t")
    await asyncio.sleep(0.002)  # so the append times differ
    await log.create_topic("t")
    assert (await versions(log))["entry"].place == stale["entry"].place
    for read in stale.values():
        with pytest.raises(GuardFailed):
            await write(log, read)
    assert await values(log) == [b"old"]


@each_write
async def test_none_means_that_the_call_s_own_read_returns_nothing(log, write):
    await write(log, None)
    with pytest.raises(GuardFailed):
        await write(log, None)
    await log.append("t", None, KEY)
    with nullcontext() if write is by_put else pytest.raises(GuardFailed):
        await write(log, None)
    await write(log, await log.read_last("t", KEY))


@each_write
async def test_a_wrong_version_is_named(log, write):
    await log.create_topic("u")
    await versions(log)
    for read in (await versions(log, "u")).values():  # at the position of the right one
        with pytest.raises(InvalidRequest, match="topic t, got one of u"):
            await write(log, read)
    others = await versions(log, key=b"bob")
    for read in others["record"], others["entry"], others["entry"]._replace(value=b""):
        with pytest.raises(InvalidRequest, match="key b'ada', got one with b'bob'"):
            await write(log, read)
    for read in True, 0, b"old", (0, 0):
        with pytest.raises(WrongType, match="expected a Record, a TableEntry"):
            await write(log, read)
    assert await values(log) == [b"old"]


def test_the_blocking_calls_take_them_with_serialized_keys(tmp_path):
    with quorumlog.open(tmp_path) as log:
        log.create_topic("t")
        with log.table("t", key_serializer=str.encode, key_deserializer=bytes.decode) as table:
            table.put("ada", b"1", if_unchanged=table.put("ada", b"0"))
            table.put("ada", b"2", if_unchanged=log.read_last("t", KEY))
            log.append("t", b"3", KEY, if_unchanged=table.entry("ada"))
            entry = table.entry("ada", consistency="linearizable")
            with log.transaction(key_serializer=str.encode) as transaction:
                transaction.send("t", b"4", "ada", if_unchanged=entry)
            with pytest.raises(GuardFailed):
                log.append("t", b"5", KEY, if_unchanged=entry)
            with pytest.raises(InvalidRequest, match="key b'bob'"):
                table.put("bob", b"5", if_unchanged=entry)
        assert log.read_last("t", KEY).value == b"4"
