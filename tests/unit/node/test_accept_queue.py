"""The queue of gRPC calls that have not started: floods on a simulated clock, and bursts on a real server."""

import asyncio
import math
from collections import deque

import grpc
import pytest

from quorumlog.node.grpc import accept_queue
from quorumlog.node.grpc.accept_queue import LONG, SHORT, AcceptQueue
from quorumlog.node.grpc.accepting import CHECKED_VERSIONS, create_server
from quorumlog.proto import service_pb2
from tests.support.local_node import TIMEOUT_S, LocalNode, batch_of, config_for
from tests.support.waiting import until


def flood(queue, rate, factor, deadline_s, seconds=10):
    """Return the share of the capacity `rate` that is served in time. Serving takes 50 calls' time."""
    pending, served = deque(), 0  # grpcio's own queue
    for step in range(rate * seconds):
        now_s = step / rate
        for _ in range(factor):
            if len(pending) < SHORT:
                pending.append(now_s + deadline_s)
            while pending and queue.free_count > 0:
                queue.add(pending[0], now_s, pending.popleft() - now_s)
        call = queue.take(now_s)
        served += call is not None and call >= now_s + 50 / rate
    return served / (rate * seconds)


@pytest.mark.parametrize("rate", [500, 2000])
@pytest.mark.parametrize("factor", [2, 4])
@pytest.mark.parametrize("deadline_s", [0.5, 1])
def test_a_flood_is_served_in_time_and_leaves_the_queue_long(rate, factor, deadline_s):
    queue = AcceptQueue()
    assert flood(queue, rate, factor, deadline_s) > 0.9
    while queue.take(10) is not None:
        pass
    queue.take(10)
    assert queue.free_count == LONG


def test_a_backlog_with_enough_time_is_served_whole_and_in_order():
    queue = AcceptQueue()
    for number in range(LONG):
        queue.add(number, 0, math.inf if number % 2 else 30)
    assert [queue.take(number / 100) for number in range(LONG + 1)] == [*range(LONG), None]


def test_a_late_call_is_dropped_and_hardly_shortens_the_queue():
    queue = AcceptQueue()
    queue.add("hasty", 0, 0.1)
    queue.add("patient", 0, 30)
    assert queue.take(0.09) == "patient"
    assert LONG - SHORT < queue.free_count < LONG


def test_the_version_of_grpcio_that_ci_installs_is_checked():
    assert grpc.__version__.startswith(CHECKED_VERSIONS)


@pytest.mark.slow
async def test_a_burst_on_one_channel_succeeds_although_it_arrives_while_the_node_is_busy(tmp_path):
    node = await LocalNode.start(config_for(tmp_path), queues_calls=True)
    await node.create("orders")
    await node.produce(batch_of("orders"))
    request = service_pb2.FetchRequest(topic="orders")
    try:  # the client shares the event loop, so the node takes no call while they are sent
        responses = await asyncio.gather(*(node.log.Fetch(request) for _ in range(2000)))
    finally:
        await node.stop()
    assert [each.high_watermark for each in responses] == [1] * 2000


@pytest.mark.slow
@pytest.mark.parametrize("ending", ["late", "shutdown"])
async def test_calls_that_wait_are_cancelled_without_their_handlers(ending, monkeypatch):
    if ending == "late":
        monkeypatch.setattr(accept_queue, "_LATE_SHARE", 0)  # every call that has to wait
    started, stopping = [], []

    async def handle(request, _context):
        if not started and ending == "shutdown":
            stopping.append(asyncio.create_task(server.stop(TIMEOUT_S)))
        started.append(request)
        return request

    server = create_server([], [], 4096)
    server.add_registered_method_handlers("s", {"m": grpc.unary_unary_rpc_method_handler(handle)})
    address = f"127.0.0.1:{server.add_insecure_port('127.0.0.1:0')}"
    await server.start()
    async with grpc.aio.insecure_channel(address, [("grpc.enable_http_proxy", 0)]) as channel:
        await channel.channel_ready()
        timeout_s = TIMEOUT_S if ending == "late" else None
        calls = [channel.unary_unary("/s/m")(b"", timeout=timeout_s) for _ in range(1000)]
        await asyncio.gather(*calls, return_exceptions=True)
    await asyncio.gather(server.stop(0), *stopping)
    assert len(started) < len(calls)


async def test_registered_and_other_methods_share_the_limit_of_calls():
    started, may_end = [], asyncio.Event()

    async def handle(request, _context):
        started.append(request)
        await may_end.wait()
        return request

    server, handler = create_server([], [], 2), grpc.unary_unary_rpc_method_handler(handle)
    server.add_registered_method_handlers("s", {"registered": handler})
    server.add_generic_rpc_handlers([grpc.method_handlers_generic_handler("s", {"other": handler})])
    address = f"127.0.0.1:{server.add_insecure_port('127.0.0.1:0')}"
    await server.start()
    async with grpc.aio.insecure_channel(address, [("grpc.enable_http_proxy", 0)]) as channel:
        methods = [channel.unary_unary(f"/s/{name}") for name in ("registered", "other")]
        for _ in range(3):  # neither a refused call nor an ended one may change the limit
            started.clear()
            may_end.clear()
            running = [method(b"") for method in methods]
            await until(lambda: len(started) == 2)
            codes = [await method(b"", timeout=TIMEOUT_S).code() for method in methods]
            assert codes == [grpc.StatusCode.RESOURCE_EXHAUSTED] * 2
            may_end.set()
            await asyncio.gather(*running)
            await until(lambda: server._server._starter._free_count >= 2)
    await server.stop(0)
