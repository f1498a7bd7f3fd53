"""What generated programs found by luck of timing, played on purpose."""

from __future__ import annotations

import asyncio
from contextlib import nullcontext

import pytest

import quorumlog
from quorumlog.client.consumer.group.stream import MemberStream
from quorumlog.client.transaction.transactor import Transactor


@pytest.mark.slow
@pytest.mark.parametrize("commit", ["after", "manual"])
async def test_a_partition_that_is_being_released_does_not_spoil_the_commit_of_the_others(tmp_path, commit):
    async with quorumlog.open_async(tmp_path / "log") as log:
        await log.create_topic("two", 2)
        async with log.producer() as producer:
            for partition in (0, 1):
                await producer.send("two", b"x", partition=partition)
        revoked = asyncio.Event()
        options = {"commit": commit, "commit_interval_ms": 600_000, "on_revoked": lambda _: revoked.set()}
        async with log.consumer("two", group="g", **options) as first:
            await first.getone()
            await first.getone()
            assert not await first.getmany(0)
            second = log.consumer("two", group="g", commit="manual")
            await second.start()
            await revoked.wait()  # the release is sent, and not answered yet
            if commit == "manual":
                with pytest.raises(quorumlog.client.GroupFenced, match="before committing"):
                    await first.commit()  # says once that the released record is redelivered
                await first.commit()
        assert (await log.describe_group("g")).lag == (1 if commit == "manual" else 0)


@pytest.mark.slow
@pytest.mark.parametrize("gap", ["at the start", "after a commit", "after a transaction"])
@pytest.mark.parametrize("delivers", [False, True])
async def test_a_lost_partition_fails_a_commit_only_if_a_record_was_delivered(tmp_path, gap, delivers):
    async with quorumlog.open_async(tmp_path / "log") as log, log.producer() as producer:
        await log.create_topic("two", 2)
        await log.create_topic("results")
        partitions, revoked = [("two", 0), ("two", 1)], asyncio.Event()
        first = log.consumer("two", group="g", commit="manual", on_revoked=lambda _: revoked.set())

        async def write(*, redacted):
            for _, partition in partitions:
                written = await producer.send("two", b"x", partition=partition)
                if redacted:
                    await log.redact("two", partition, written.offset)

        await write(redacted=gap == "at the start")
        async with first:
            if gap != "at the start":
                await first.getone()
                await first.getone()
                if gap == "after a commit":
                    await first.commit()
                else:
                    async with log.transaction() as transaction:
                        transaction.send("results", b"x")
                        transaction.commit(first)
                await first.pause(*partitions)
                await write(redacted=True)
                await first.resume(*partitions)
            end = 1 if gap == "at the start" else 2
            while len(await first.assignment()) < 2:
                assert not await first.getmany(10)
            for partition in partitions:
                while await first.position(*partition) < end:
                    assert not await first.getmany(10)
            if delivers:
                await write(redacted=False)
                await first.getone()
                await first.getone()
                assert not await first.getmany(0)
            async with log.consumer("two", group="g", commit="manual"):
                await revoked.wait()
                while len(await first.assignment()) == 2:
                    assert not await first.getmany(10)
                with pytest.raises(quorumlog.client.GroupFenced) if delivers else nullcontext():
                    await first.commit()


@pytest.mark.slow
@pytest.mark.parametrize("by", ["commit", "transaction"])
async def test_a_partition_that_is_released_during_its_commit_does_not_fail_the_next(
    tmp_path, monkeypatch, by
):
    async with quorumlog.open_async(tmp_path / "log") as log, log.producer() as producer:
        await log.create_topic("two", 2)
        await log.create_topic("results")
        for partition in (0, 1):
            await producer.send("two", b"x", partition=partition)
        stored, released = asyncio.Event(), asyncio.Event()
        owner, name = (MemberStream, "commit") if by == "commit" else (Transactor, "_commit")
        send = getattr(owner, name)

        async def respond_late(*arguments, **options):
            response = await send(*arguments, **options)
            if not stored.is_set():
                stored.set()
                await released.wait()
            return response

        async def commit():
            if by == "commit":
                return await first.commit()
            async with log.transaction() as transaction:
                transaction.send("results", b"x")
                return transaction.commit(first)

        async with log.consumer("two", group="g", commit="manual") as first:
            await first.getone()
            await first.getone()
            assert not await first.getmany(0)
            monkeypatch.setattr(owner, name, respond_late)
            committing = asyncio.create_task(commit())
            await stored.wait()
            async with log.consumer("two", group="g", commit="manual", on_assigned=lambda _: released.set()):
                await committing
                await commit()
        assert (await log.describe_group("g")).lag == 0


@pytest.mark.slow
async def test_a_commit_in_flight_does_not_cover_the_records_that_were_read_after_it(tmp_path, monkeypatch):
    async with quorumlog.open_async(tmp_path / "log") as log, log.producer() as producer:
        await log.create_topic("two", 2)
        stored, released, send = asyncio.Event(), asyncio.Event(), MemberStream.commit

        async def respond_late(*arguments, **options):
            await send(*arguments, **options)
            if not stored.is_set():
                stored.set()
                await released.wait()

        async def read_from_both():
            for partition in (0, 1):
                await producer.send("two", b"x", partition=partition)
                await first.getone()
            assert not await first.getmany(0)

        async with log.consumer("two", group="g", commit="manual") as first:
            await read_from_both()
            monkeypatch.setattr(MemberStream, "commit", respond_late)
            committing = asyncio.create_task(first.commit())
            await stored.wait()
            await read_from_both()
            async with log.consumer("two", group="g", commit="manual", on_assigned=lambda _: released.set()):
                await committing
                with pytest.raises(quorumlog.client.GroupFenced, match="before committing"):
                    await first.commit()
