"""A writer's longest wait beside the operations that visit every idle group."""

from __future__ import annotations

import asyncio
import struct
import time
from collections.abc import Awaitable, Callable, Sequence
from contextlib import closing
from functools import partial
from http import HTTPStatus
from http.client import HTTPConnection
from pathlib import Path
from typing import Final

import grpc.aio

from bench.measure import Sample, Series
from bench.result import Result
from bench.run import Run, Sides
from bench.sides import Ours, our_side
from quorumlog.proto import service_pb2, service_pb2_grpc
from quorumlog.proto.grpc_names import split_address

_OPERATIONS: Final = ("idle", "list", "kafka-list", "page", "metrics", "transfer", "grow", "delete")
NAMES: Final = tuple(f"aged-groups-{each}" for each in _OPERATIONS)

_FEW, _MANY = 4_096, 65_536
_PARTITIONS: Final = 4
_AT_ONCE: Final = 200
_PAUSE_S: Final = 0.01  # between writes
# How long writes continue after an operation. After a topic change, nodes encode its groups again.
_AFTER_S: Final = {"idle": 5.0, "grow": 8.0, "delete": 8.0}
_KAFKA_LIST_GROUPS: Final = struct.pack(">ihhih", 10, 16, 0, 1, 0)  # size, API, version, id, no client id


async def stalls(run: Run) -> Sequence[Result]:
    """Measure each operation once per cluster: the topic can be deleted only once."""
    _, few = await _measure(run, _FEW)
    ours, many = await _measure(run, _MANY)
    what = f"the longest awaited write with {_MANY:,} idle groups on one topic; peer: with {_FEW:,}"
    return [
        run.result(case, "ms", "lower", {ours.name: many[each], "few": few[each]}, Sides(ours), what)
        for case, each in zip(NAMES, _OPERATIONS, strict=True)
    ]


async def _measure(run: Run, count: int) -> tuple[Ours, dict[str, Series]]:
    series = {each: Series() for each in _OPERATIONS}
    with run.new_directory() as directory:
        async with our_side(directory, kafka=True) as ours:
            await _fill(ours, count)
            for name, work in (await _operations(ours, count)).items():
                series[name].add(sample := await _beside(ours, work, _AFTER_S.get(name, 0.5)))
                run.say(f"  {count} groups, {name}: {sample.value:.0f} ms, {sample.figures}")
    return ours, series


async def _fill(ours: Ours, count: int) -> None:
    await ours.client.create_topic("written")
    await ours.client.create_topic("read", _PARTITIONS)
    async with ours.client.producer() as producer:
        await producer.send("read", b"x")  # so that the groups have lag
    numbers = iter(range(count))

    async def create() -> None:
        for number in numbers:
            await ours.client.commit_offsets(f"job-{number}", {("read", 0): 0})

    await asyncio.gather(*(create() for _ in range(_AT_ONCE)))
    await ours.settled()


async def _operations(ours: Ours, count: int) -> dict[str, Callable[[], Awaitable[object]]]:
    """Listings bypass the clients, whose decoding would delay the writer in this process."""
    leader = ours.nodes[await ours.leader()].addresses
    return {
        "idle": partial(asyncio.sleep, 0),
        "list": partial(_list, leader.client, count),
        "kafka-list": partial(_kafka_list, leader.kafka, count),
        "page": partial(asyncio.to_thread, _get, leader.http, "/groups?sort=lag"),
        "metrics": partial(asyncio.to_thread, _get, leader.http, "/metrics"),
        "transfer": ours.transfer,
        "grow": partial(ours.client.add_partitions, "read", 2 * _PARTITIONS),
        "delete": partial(ours.client.delete_topic, "read"),
    }


async def _list(address: str, count: int) -> None:
    async with grpc.aio.insecure_channel(address) as channel:
        stub = service_pb2_grpc.GroupsStub(channel)  # type: ignore[no-untyped-call]
        assert len((await stub.ListGroups(service_pb2.ListGroupsRequest())).groups) == count


async def _kafka_list(address: str, count: int) -> None:
    host, port = split_address(address)
    reader, writer = await asyncio.open_connection(host, port)
    with closing(writer):
        writer.write(_KAFKA_LIST_GROUPS)
        response = await reader.readexactly(int.from_bytes(await reader.readexactly(4)))
    assert struct.unpack_from(">ihi", response) == (1, 0, count)


def _get(address: str, path: str) -> None:
    with closing(HTTPConnection(address, timeout=60)) as connection:
        connection.request("GET", path)
        response = connection.getresponse()
        response.read()
        assert response.status == HTTPStatus.OK


async def _beside(ours: Ours, work: Callable[[], Awaitable[object]], after_s: float) -> Sample:
    async def operate() -> float:
        began_s = time.perf_counter()
        await work()
        return await asyncio.sleep(after_s, time.perf_counter() - began_s)

    term, times_s = (await ours.client.status()).term, list[float]()
    async with ours.client.producer() as producer:
        await producer.send("written", b"x")
        operation = asyncio.ensure_future(operate())
        while not operation.done():
            began_s = time.perf_counter()
            await producer.send("written", b"x")
            times_s.append(time.perf_counter() - began_s)
            await asyncio.sleep(_PAUSE_S)
    figures = {
        "operation_s": round(await operation, 2),
        "elections": (await ours.client.status()).term - term,  # a transfer is one
        "resident_mib": max(map(_resident_mib, ours.pids)),
    }
    return Sample(1000 * max(times_s), times_s, figures=figures)


def _resident_mib(pid: int) -> int:
    return int(Path(f"/proc/{pid}/status").read_text().split("VmRSS:")[1].split()[0]) >> 10
