"""A process with many bulk clients: `python -m bench.load.bulk JOB`. It ends when its stdin is closed.

JOB      {"addresses", "kafka", "target"}
order    {"load", "clients", "megabytes"}: all clients start together, and each writes or reads that much
answer   {"errors": [text, ...]}
"""

from __future__ import annotations

import asyncio
import json
import os
import sys
from collections.abc import Awaitable, Callable
from concurrent.futures import ThreadPoolExecutor
from functools import partial
from typing import Any, Final

import grpc
import uvloop
from confluent_kafka import Producer

from quorumlog.client import AsyncClient
from quorumlog.proto.methods import Method
from quorumlog.proto.records_pb2 import ProduceRecordsRequest, Record

_MEGABYTE: Final = [os.urandom(1000)] * 1000
_TIMEOUT_S: Final = 100
_NICE: Final = 5  # real clients do not take the nodes' cores

Job = dict[str, Any]


async def _produce(job: Job, _number: int, *, fast_wire: bool) -> None:
    client = AsyncClient(job["addresses"], connect_timeout_ms=30_000, fast_wire=fast_wire)
    async with client, client.producer(delivery_timeout_ms=_TIMEOUT_S * 1000) as producer:
        for _ in range(job["megabytes"]):
            await producer.submit_many(job["target"], _MEGABYTE)


async def _replay(job: Job, _number: int, *, fast_wire: bool) -> None:
    client = AsyncClient(job["addresses"], connect_timeout_ms=30_000, fast_wire=fast_wire)
    left = job["megabytes"] * len(_MEGABYTE)
    async with asyncio.timeout(_TIMEOUT_S), client, client.consumer(job["target"]) as consumer:
        async for _ in consumer:
            left -= 1
            if not left:
                return


async def _produce_records(job: Job, number: int) -> None:
    """Make unary calls, without retries. The clients are spread over the nodes, so followers forward most."""
    address = job["addresses"][number % len(job["addresses"])]
    records = [Record(value=each) for each in _MEGABYTE]
    request = ProduceRecordsRequest(topic=job["target"], records=records).SerializeToString()
    async with grpc.aio.insecure_channel(address, [("grpc.use_local_subchannel_pool", 1)]) as channel:
        produce: grpc.aio.UnaryUnaryMultiCallable[bytes, bytes] = channel.unary_unary(Method.RECORDS_PRODUCE)
        for _ in range(job["megabytes"]):
            await produce(request, timeout=_TIMEOUT_S)


def _produce_kafka(job: Job) -> None:
    errors: list[object] = []
    producer = Producer(
        {
            "bootstrap.servers": job["kafka"],
            "enable.idempotence": True,
            "linger.ms": 100,
            "delivery.report.only.error": True,
            "on_delivery": lambda error, _: errors.append(error),
        }
    )
    for value in _MEGABYTE * job["megabytes"]:
        producer.produce(job["target"], value)
    if producer.flush(_TIMEOUT_S) or errors:
        raise RuntimeError(f"records were not delivered: {errors[:1]}")


LOADS: Final[dict[str, Callable[[Job, int], Awaitable[None]]]] = {
    "wire": partial(_produce, fast_wire=True),
    "grpc": partial(_produce, fast_wire=False),
    "records": _produce_records,
    "kafka": lambda job, _: asyncio.to_thread(_produce_kafka, job),
    "replay-wire": partial(_replay, fast_wire=True),
    "replay-grpc": partial(_replay, fast_wire=False),
}


async def _serve(job: Job) -> None:
    print("{}", flush=True)
    while line := await asyncio.to_thread(sys.stdin.readline):
        order = job | json.loads(line)
        asyncio.get_running_loop().set_default_executor(ThreadPoolExecutor(order["clients"]))
        clients = [LOADS[order["load"]](order, number) for number in range(order["clients"])]
        outcomes = await asyncio.gather(*clients, return_exceptions=True)
        print(json.dumps({"errors": [repr(each) for each in outcomes if each is not None]}), flush=True)


if __name__ == "__main__":
    os.nice(_NICE)
    uvloop.run(_serve(json.loads(sys.argv[1])))
