"""Admin calls read their own writes, also on a follower that lags."""

import asyncio

import pytest

from quorumlog.client import AsyncClient


@pytest.mark.parametrize("name", ["settings", "measure_topic", "check_access", "configure_group"])
async def test_a_follower_answers_only_after_it_has_the_write(pair, name, monkeypatch):
    leader, follower = pair
    async with AsyncClient(follower.address) as client:
        await client.create_topic("t")
        await client.commit_offsets("g", {("t", 0): 0})
        leader.engine.followers.clear()
        await client.configure_group("g", assignor="range")
        call = client._connection.call

        async def reading_from_follower(request, **how):
            return await call(request, **(how if how.get("write") else {**how, "node": follower.address}))

        monkeypatch.setattr(client._connection, "call", reading_from_follower)
        arguments = {"measure_topic": ("t",), "configure_group": ("g",)}.get(name, ())
        reading = asyncio.ensure_future(getattr(client, name)(*arguments))
        for _ in range(10):  # round trips, in which a read that does not wait would end
            await client.status(local=True)
        assert not reading.done()
        follower.follow(leader)
        await reading
        assert (await client.describe_group("g")).assignor == "range"
