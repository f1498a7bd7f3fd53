"""A member's last commit travels with its leave, and survives the loss of that stream."""

import pytest

import quorumlog
from quorumlog.client.consumer.group.stream import MemberStream


@pytest.mark.parametrize("instance_id", ["", "static"])
@pytest.mark.parametrize("is_applied", [False, True])
async def test_a_leave_whose_stream_breaks_commits_all_the_same(
    tmp_path, monkeypatch, is_applied, instance_id
):
    send, run, leaves, lost = MemberStream.send, MemberStream.run, [], []

    async def send_and_break(stream, message):
        if message.HasField("leave"):
            leaves.append(message)
        if not message.HasField("leave") or len(leaves) > 1 or is_applied:
            await send(stream, message)
        else:
            stream.abort()

    async def run_and_lose_the_end(stream, join):
        await run(stream, join)
        if len(leaves) == 1:
            raise quorumlog.client.Unavailable("the connection was lost")

    monkeypatch.setattr(MemberStream, "send", send_and_break)
    monkeypatch.setattr(MemberStream, "run", run_and_lose_the_end)
    async with quorumlog.open_async(tmp_path) as log:
        await log.create_topic("t")
        async with log.producer() as producer:
            await producer.send_many("t", [b"v"] * 5)
        options = {"commit_interval_ms": 60_000, "on_lost": lost.append, "instance_id": instance_id}
        async with log.consumer("t", group="g", **options) as consumer:
            assert [each.offset for each in await consumer.getmany(5000)] == list(range(5))
            assert await consumer.getmany(0) == []
        assert (await log.describe_group("g")).lag == 0
        async with log.consumer("t", group="g", instance_id=instance_id) as successor:
            assert await successor.getmany(50) == []
            assert await successor.assignment()
    assert not lost
