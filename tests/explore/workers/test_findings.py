"""What generated programs found by luck of timing, played on purpose."""

from __future__ import annotations

import asyncio

import pytest

import quorumlog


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
