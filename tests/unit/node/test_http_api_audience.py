"""Event streams at one position share their pages, and each still follows its own rules."""

import asyncio
import random
import socket
from contextlib import AsyncExitStack
from unittest.mock import patch

import pytest

from quorumlog.client import AsyncClient
from quorumlog.node.http.api import audience
from quorumlog.node.http.api.events import EventStreams
from quorumlog.node.http.api.exchange import Exchange
from quorumlog.node.requests.throttle import READING
from quorumlog.node.service.records.cursor import Cursor
from tests.support.node.http_api import ChunkedStream, api, listeners, post, values
from tests.support.waiting import until

__all__ = ["api"]


@pytest.fixture
async def open_streams(api):
    async with AsyncExitStack() as stack:

        async def open_(count, **query):
            before = listeners(api) + len(api.http._api._events._waiting)
            streams = [
                await stack.enter_async_context(ChunkedStream(api, from_end="true", **query))
                for _ in range(count)
            ]
            await until(lambda: listeners(api) + len(api.http._api._events._waiting) == before + count)
            return streams

        yield open_


async def next_values(stream, count=1):
    return [(await stream.next())["value"] for _ in range(count)]


async def test_one_page_serves_all_and_is_counted_for_each(api, open_streams):
    streams, others = await open_streams(5), await open_streams(2, encoding="base64")
    with patch.object(EventStreams, "_page", autospec=True, side_effect=EventStreams._page) as page:
        await post(api, values("a", "b"))
        assert [await next_values(each, 2) for each in streams] == [["a", "b"]] * 5
        assert [await next_values(each, 2) for each in others] == [["YQ==", "Yg=="]] * 2
    assert page.call_count == 2
    assert api.raft_group.reader.traffic.records_out == 14
    assert {tuple(Cursor.parse(each.last_id).offsets) for each in streams} == {(2,)}


async def test_streams_share_only_the_pages_of_their_own_key(api, open_streams):
    streams = {key: await open_streams(2, key=key) for key in "ab"}
    assert listeners(api) == 2
    await post(api, {"records": [{"key": key, "value": key} for key in "ab"]})
    for key, own in streams.items():
        assert [await next_values(each) for each in own] == [[key]] * 2


async def test_the_others_continue_when_the_reading_stream_leaves(api, open_streams):
    first, *others = await open_streams(4)
    await post(api, values("a"))
    await first.__aexit__()
    await until(lambda: listeners(api) == 2)
    await post(api, values("b"))
    assert [await next_values(each, 2) for each in others] == [["a", "b"]] * 3


async def test_a_deleted_topic_ends_every_stream(api, open_streams):
    streams = await open_streams(3)
    async with AsyncClient(api.address) as client:
        await client.delete_topic("orders")
    assert [(await each.next("refused"))["reason"] for each in streams] == ["UNKNOWN_TOPIC"] * 3


@pytest.mark.parametrize("limited", [0, 1], ids=["the reader", "a listener"])
async def test_a_used_up_quota_holds_back_only_its_own_stream(api, open_streams, limited):
    async with AsyncClient(api.address) as client:
        await client.set_quota("*", consume_bytes_per_s=1_000_000)
    with patch("quorumlog.node.http.server.peer_name", side_effect=map("client-{}".format, range(9))):
        streams = await open_streams(3)
    throttle = api.admission.throttle
    with patch.object(throttle, "owe", wraps=throttle.owe) as owe:
        await post(api, values("a"))
        assert [await next_values(each) for each in streams] == [["a"]] * 3
    assert len({call.args[0] for call in owe.call_args_list}) == 3
    await until(lambda: listeners(api) == 2)
    throttle.owe(f"client-{limited}", READING, 1 << 40)
    await post(api, values("b"))
    del streams[limited]
    assert [await next_values(each) for each in streams] == [["b"]] * 2
    await until(lambda: throttle._waiters)
    assert api.raft_group.reader.traffic.records_out == 5


@pytest.mark.slow
@pytest.mark.parametrize("seed", range(3))
async def test_every_stream_gets_each_record_once_while_others_stall_join_and_leave(api, open_streams, seed):
    rng, written, reached = random.Random(seed), [], set()
    streams = {each: [] for each in await open_streams(5)}  # with the records that it has yet to read
    release, write_now = audience._Listener.release, Exchange.write_now

    def write_to_small_buffer(exchange, chunks):  # the kernel would let it grow to hold every page
        connection = exchange.connection.transport.get_extra_info("socket")
        connection.setsockopt(socket.SOL_SOCKET, socket.SO_SNDBUF, 32_768)
        return write_now(exchange, chunks)

    def released(listener, unsent=b"", start=0):
        reached.add("unsent" if unsent else "released" if listener.may_share else "large")
        release(listener, unsent, start)

    async def catch_up(stream):
        assert await next_values(stream, len(streams[stream])) == streams[stream]
        streams[stream] = []

    with (
        patch.object(audience._Listener, "release", released),
        patch.object(Exchange, "write_now", write_to_small_buffer),
    ):
        for step in range(120):
            size = 300_000 if step % 40 == 0 else rng.choice((1, 1, 150_000))
            written.append(f"{step}".ljust(size))
            await post(api, values(written[-1]))
            for unread in streams.values():
                unread.append(written[-1])
            stalled = list(streams)[step // 15 % len(streams)]
            await asyncio.gather(*(catch_up(each) for each in streams if each is not stalled))
            if rng.random() < 0.1:
                await catch_up(leaving := rng.choice(list(streams)))
                await leaving.__aexit__()
                del streams[leaving]
                streams[await ChunkedStream(api, leaving.last_id).__aenter__()] = []
    for stream in streams:
        await catch_up(stream)
        await stream.__aexit__()
    assert reached == {"unsent", "released", "large"}
