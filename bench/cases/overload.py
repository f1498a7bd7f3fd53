"""A busy leader: what other clients see beside a crowd of writers or a scan, and goodput beyond capacity."""

from __future__ import annotations

import asyncio
import resource
import time
from collections.abc import Sequence
from functools import partial
from typing import Any, Final

from confluent_kafka import Producer

from bench.cases.kafka import kafka_cluster
from bench.cases.plain_grpc import log_write
from bench.cases.writes import PAYLOAD
from bench.load.h2load import Rpc, successes_per_s
from bench.load.raw_writers import WireWriter, acknowledged_per_s, writing
from bench.load.workers import workers
from bench.measure import Sample, closed_loop
from bench.result import Result
from bench.run import Run, Sides
from bench.sides import Ours
from quorumlog.client import AsyncClient

_CROWD: Final = 1_000
_BYSTANDERS: Final = 16
_REPEAT_S: Final = 2.0
_OVERLOAD_S: Final = 5.0  # several deadlines, so that a backlog shows
_OVERLOAD_CONNECTIONS: Final = 100
_SCANNERS: Final = 4
_SCANNED_RECORDS: Final = 300_000
_UNLIMITED: Final = 1 << 30


async def crowd(run: Run) -> Sequence[Result]:
    """Measure a gRPC write, a native one and a new client's first, beside many writers on the fast wire."""
    _, files_max = resource.getrlimit(resource.RLIMIT_NOFILE)
    resource.setrlimit(resource.RLIMIT_NOFILE, (files_max, files_max))
    async with run.ours() as ours, ours.client.producer() as producer:
        leader = ours.nodes[await ours.leader()]
        topic = await ours.target()
        send = partial(producer.send, topic, PAYLOAD)
        await send()

        async def native() -> Sample:
            return Sample(1000 / (await closed_loop(send, _UNLIMITED, most_s=_REPEAT_S)).per_s)

        async def plain() -> Sample:
            per_s = await successes_per_s(log_write(leader.client_address, topic), _REPEAT_S, _BYSTANDERS)
            return Sample(1000 * _BYSTANDERS / max(per_s, 1 / _REPEAT_S))

        async with writing(
            WireWriter, log_write(leader.addresses.wire, await ours.target()), _CROWD
        ) as writers:
            figures = {"crowd_per_s": await acknowledged_per_s(writers, _REPEAT_S)}
            writes = await run.in_turn({ours.name: plain, "native client": native}, warms_up=False)
            firsts = await run.in_turn({ours.name: partial(_first_write, ours, topic)}, warms_up=False)
        what = f"beside {_CROWD:,} writers on the fast wire"
        return [
            run.result("grpc-crowd-write", "ms", "lower", writes, Sides(ours), what, figures=figures),
            run.result("grpc-crowd-new-client", "s", "lower", firsts, Sides(ours), what, figures=figures),
        ]


async def _first_write(ours: Ours, topic: str) -> Sample:
    began_s = time.perf_counter()
    async with (
        AsyncClient(ours.nodes.servers, connect_timeout_ms=30_000) as client,
        client.producer() as producer,
    ):
        await producer.send(topic, PAYLOAD)
        return Sample(time.perf_counter() - began_s)


async def goodput(factor: int, run: Run) -> Sequence[Result]:
    """Measure the successful writes if `factor` times the leader's capacity is offered."""
    async with run.ours() as ours:
        rpc = log_write(ours.nodes[await ours.leader()].client_address, await ours.target())
        first_term = (await ours.client.status()).term
        series = await run.in_turn({ours.name: partial(_served_share, rpc, factor)}, warms_up=False)
        figures = {"elections": (await ours.client.status()).term - first_term}
        what = f"{factor} times the rate of 64 writers for {_OVERLOAD_S:.0f} s, with deadlines of 1 s"
        return [
            run.result(
                f"grpc-overload-{factor}", "of capacity", "higher", series, Sides(ours), what, figures=figures
            )
        ]


async def _served_share(rpc: Rpc, factor: int) -> Sample:
    capacity = await successes_per_s(rpc, _REPEAT_S, 64)
    rate = f"--rps={capacity * factor / _OVERLOAD_CONNECTIONS}"
    options = rate, "--max-concurrent-streams=1000", "--header=grpc-timeout: 1S"
    served = await successes_per_s(rpc, _OVERLOAD_S, _OVERLOAD_CONNECTIONS, *options)
    return Sample(served / capacity, figures={"capacity_per_s": capacity})


async def kafka_scan(run: Run) -> Sequence[Result]:
    """Measure a writer beside Kafka consumers of native records, and beside those of Kafka's own."""
    async with kafka_cluster(run) as (ours, config), ours.client.producer() as producer:
        native = await ours.target()
        await producer.send_many(native, [PAYLOAD] * _SCANNED_RECORDS)
        foreign = await ours.target()
        await asyncio.to_thread(_fill, config, foreign)
        send = partial(producer.send, await ours.target(), PAYLOAD)
        job = {"config": config, "count": _SCANNED_RECORDS}
        async with workers(_SCANNERS, job, "kafka_scanner") as scanners:

            async def beside(topic: str) -> Sample:
                scanning = asyncio.ensure_future(scanners.all({"topic": topic, "seconds": 1.5 * _REPEAT_S}))
                await asyncio.sleep(_REPEAT_S / 2)  # the consumers connect
                loop = await closed_loop(send, _UNLIMITED, most_s=_REPEAT_S)
                return Sample(loop.per_s, loop.times_s, {"scanned_per_s": sum(await scanning)})

            works = {ours.name: partial(beside, native), "unconverted scan": partial(beside, foreign)}
            series = await run.in_turn(works, warms_up=False)
        what = f"one write at a time, while {_SCANNERS} Kafka consumers scan another topic"
        return [run.result("bystander-kafka-scan", "produces/s", "higher", series, Sides(ours), what)]


def _fill(config: dict[str, Any], topic: str) -> None:
    producer = Producer(config | {"queue.buffering.max.messages": _SCANNED_RECORDS})
    for _ in range(_SCANNED_RECORDS):
        producer.produce(topic, PAYLOAD)
    assert not producer.flush(60), "the topic was not filled in time"
