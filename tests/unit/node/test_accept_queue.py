"""The queue of gRPC calls that have not started: floods on a simulated clock, and bursts on a real server."""

import asyncio
import logging
import math
import tomllib
from collections import deque

import grpc
import pytest

from quorumlog.node.grpc import accept_queue, accepting
from quorumlog.node.grpc.accept_queue import LONG, SHORT, AcceptQueue
from quorumlog.node.grpc.accepting import create_server, is_tested, warn_if_untested
from quorumlog.node.requests.runner import AcceptCounts
from quorumlog.proto import service_pb2
from tests.support.local_node import TIMEOUT_S, LocalNode, batch_of, config_for
from tests.support.waiting import until
from tests.support.wheel import TOP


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
    queue = AcceptQueue(AcceptCounts())
    assert flood(queue, rate, factor, deadline_s) > 0.9
    while queue.take(10) is not None:
        pass
    queue.take(10)
    assert queue.free_count == LONG


def test_a_backlog_with_enough_time_is_served_whole_and_in_order():
    queue = AcceptQueue(AcceptCounts())
    for number in range(LONG):
        queue.add(number, 0, math.inf if number % 2 else 30)
    assert [queue.take(number / 100) for number in range(LONG + 1)] == [*range(LONG), None]


def test_a_late_call_is_dropped_and_hardly_shortens_the_queue():
    queue = AcceptQueue(AcceptCounts())
    queue.add("hasty", 0, 0.1)
    queue.add("patient", 0, 30)
    assert queue.take(0.09) == "patient"
    assert LONG - SHORT < queue.free_count < LONG


def test_the_queue_counts_the_calls_that_it_cancels_and_those_that_fill_it():
    queue = AcceptQueue(counts := AcceptCounts())
    for number in range(LONG):
        queue.add(number, 0, 0.1 if number < 7 else 30)
    assert (queue.take(1), counts) == (7, AcceptCounts(cancelled=7, full=1))


def steady_load(queue, start_s, seconds, hasty_share, patient_count=500, rate=2000):
    """Return how many patient calls found the queue full. Their callers always have a call in flight."""
    idle, turned_away, due = patient_count, 0, 0.0
    for step in range(rate * seconds):
        now_s = start_s + step / rate
        due += hasty_share
        if due >= 20:  # they come in bunches
            for _ in range(min(20, queue.free_count)):
                queue.add("hasty", now_s, 0.05)
            due = 0
        while idle and queue.free_count > 0:
            queue.add("patient", now_s, 30)
            idle -= 1
        turned_away += idle
        idle += queue.take(now_s) == "patient"
    return turned_away


@pytest.mark.parametrize("hasty_share", [0.01, 0.1, 0.8])
def test_a_minority_of_hasty_calls_costs_no_patient_call_its_place(hasty_share):
    queue = AcceptQueue(counts := AcceptCounts())
    assert steady_load(queue, 0, 15, hasty_share) == 0
    assert counts.cancelled > 0


def test_the_queue_recovers_from_a_flood_without_running_empty():
    queue = AcceptQueue(AcceptCounts())
    flood(queue, 2000, 4, 0.1, seconds=2)
    assert steady_load(queue, 2, 1, 0) > 0
    assert queue.free_count == LONG - 499


def test_the_server_extra_installs_exactly_the_tested_versions_of_grpcio():
    project = tomllib.loads((TOP / "pyproject.toml").read_text())["project"]
    assert accepting.tested_requirement() in project["optional-dependencies"]["server"]
    assert is_tested(grpc.__version__)


@pytest.mark.parametrize(
    ("version", "warns"),
    [("1.80.0", 1), ("1.86.0", 1), ("1.86.1", 0), ("1.86.12", 0), ("1.87.0rc1", 1), ("2.0.0", 1)],
)
def test_a_node_warns_of_an_untested_grpcio(version, warns, monkeypatch, caplog):
    monkeypatch.setattr(grpc, "__version__", version)
    warn_if_untested()
    assert [(each.levelno, each.args[0]) for each in caplog.records] == [(logging.WARNING, version)] * warns


@pytest.mark.long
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
    started, stopping, counts = [], [], AcceptCounts()

    async def handle(request, _context):
        if not started and ending == "shutdown":
            stopping.append(asyncio.create_task(server.stop(TIMEOUT_S)))
        started.append(request)
        return request

    server = create_server([], [], 4096, counts)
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
    assert bool(counts.cancelled) == (ending == "late")


async def test_registered_and_other_methods_share_the_limit_of_calls():
    started, may_end = [], asyncio.Event()

    async def handle(request, _context):
        started.append(request)
        await may_end.wait()
        return request

    server, handler = create_server([], [], 2, AcceptCounts()), grpc.unary_unary_rpc_method_handler(handle)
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
