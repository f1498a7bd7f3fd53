"""A redaction reaches the copies that quorumlog itself makes of a record."""

import asyncio

import pytest

import quorumlog
from quorumlog.client import GuardFailed
from tests.support.embedded.cleaning import is_on_disk
from tests.support.virtual_time import in_virtual_time

SECRET = b"Ada, 1 Main Street"


async def values(log, topic):
    async with log.consumer(topic, end="latest") as consumer:
        return [each.value async for each in consumer]


async def terminate(log, topic, letters):
    async with log.queue(topic, group=topic, dead_letters=letters, idle_ms=100) as queue:
        async for job in queue:
            await job.term()


@pytest.mark.parametrize("then", ["nothing", "trim", "delete the queue"])
@in_virtual_time
async def test_dead_letters_and_their_dead_letters_are_erased(tmp_path, then):
    async with quorumlog.open_async(tmp_path, settings={"log.segment_entries": 16}) as log:
        for name in ("mails", "other", "dead", "deader"):
            await log.create_topic(name)
        await log.append("mails", SECRET)
        await log.append("mails", b"next offset")
        await log.append("other", b"other topic")
        for topic, letters in (("mails", "dead"), ("other", "dead"), ("dead", "deader")):
            await terminate(log, topic, letters)
        if then == "trim":
            await log.trim_topic("mails", "latest")
        elif then == "delete the queue":
            await log.delete_group("mails")
        await log.redact("mails", 0, 0)
        for topic in ("dead", "deader"):
            assert await values(log, topic) == [b"next offset", b"other topic"]
        assert await log.redrive_group("other") == 1
        await asyncio.sleep(60)
        assert not is_on_disk(tmp_path, SECRET)


@in_virtual_time
async def test_the_letter_of_a_deleted_namesake_stays(tmp_path):
    async with quorumlog.open_async(tmp_path) as log:
        await log.create_topic("dead")
        for value in (b"earlier topic", SECRET):
            await log.create_topic("mails")
            await log.append("mails", value)
            await terminate(log, "mails", "dead")
            await asyncio.sleep(1)
            await (log.redact("mails", 0, 0) if value == SECRET else log.delete_topic("mails"))
        assert await values(log, "dead") == [b"earlier topic"]


async def test_the_dead_letters_of_process_are_erased(tmp_path):
    def fail(record, results):
        raise ValueError

    async with quorumlog.open_async(tmp_path) as log:
        for name in ("orders", "dead"):
            await log.create_topic(name)
        await log.append("orders", SECRET)
        await log.append("orders", b"kept")
        await log.process("orders", group="g", handler=fail, dead_letters="dead", attempts=1, idle_ms=100)
        await log.redact("orders", 0, 0)
        assert await values(log, "dead") == [b"kept"]


@pytest.mark.parametrize("is_erased", [False, True])
@in_virtual_time
async def test_a_table_does_not_write_a_redacted_value_back(tmp_path, monkeypatch, is_erased):
    monkeypatch.setattr("quorumlog.client.table.follower._LOOK_S", 1e6)
    async with quorumlog.open_async(tmp_path, settings={"log.segment_entries": 16}) as log:
        await log.create_topic("users")
        async with log.table("users") as table:
            await table.put(b"alan", b"kept")
            written = await table.put(b"ada", SECRET)
            entry = await table.entry(b"ada")
            await log.redact("users", 0, written.offset)
            await asyncio.sleep(60 * is_erased)
            assert await table.update(b"alan", lambda old: old + b"!") == b"kept!"
            with pytest.raises(GuardFailed):
                await table.put(b"ada", entry.value, if_unchanged=entry)
            assert await table.update(b"ada", lambda old: (old or b"") + b"1 visit") == b"1 visit"
