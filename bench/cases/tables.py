"""Tables in and out: the client's CPU and memory for a million JSON events of about 100 bytes."""

from __future__ import annotations

import asyncio
import time
from collections.abc import Callable, Sequence
from functools import partial
from pathlib import Path
from typing import Any, Final

from bench.cases.archive.filling import write
from bench.cases.backups import timed_command
from bench.measure import Sample
from bench.result import Result
from bench.run import AllSeries, Run, Sides
from bench.sides import Ours
from quorumlog.client import AsyncClient, Client, JsonSerializer
from quorumlog.proto.batch import encode_record
from quorumlog.proto.partitioning import partition_of_key
from quorumlog.proto.service_pb2 import TopicBatch

_COUNT: Final = 1_000_000
_PARTITIONS: Final = 6
_SERIALIZED_PART: Final = 10  # JsonSerializer gets a tenth of the events, or it would take most of the run
_SINGLES_AT_ONCE: Final = 1_000
_SCAN: Final = "a scan into a table; peer: pyarrow.json.read_json() of the same lines"
_EVENTS: Final = f"JSON events of about 100 bytes, {_PARTITIONS} partitions, one node"


async def frames(run: Run) -> Sequence[Result]:
    """Compare send_frame() with send_many() of the same values, without keys."""
    table = _events()
    rows = table.slice(0, _COUNT // _SERIALIZED_PART).to_pylist()
    async with run.ours(1) as ours:
        with Client(await ours.addresses()) as client:
            client.create_topic("events", _PARTITIONS)
            plain = client.producer()
            await asyncio.to_thread(plain.send_frame, "events", table)
            encoded = await asyncio.to_thread(_batched, client)
            serializing = client.producer(value_serializer=JsonSerializer())
            series = await _cpu_in_turn(
                run,
                frame=lambda: plain.send_frame("events", table, key="user"),
                distinct=lambda: plain.send_frame("events", table, key="id"),
                timed=lambda: plain.send_frame("events", table, key="user", timestamp="at"),
                encoded=lambda: plain.send_many("events", encoded),
                serialized=lambda: serializing.send_many("events", rows),
            )
    series["serialized"].values[:] = [each * _SERIALIZED_PART for each in series["serialized"].values]
    peers = (
        f"peers: send_many() of ready bytes, and of dicts with JsonSerializer (scaled from {len(rows):,}); "
        f"{_COUNT:,} {_EVENTS}"
    )
    keys = {"frame": "1,000 keys", "distinct": "distinct keys", "timed": "1,000 keys and a timestamp column"}
    return [
        _result(run, ours, series, name, ("encoded", "serialized"), f"send_frame() with {what}; {peers}")
        for name, what in keys.items()
    ]


async def scan(run: Run) -> Sequence[Result]:
    """Compare a scan with pyarrow on a file."""
    async with run.ours(1) as ours:
        with Client(await ours.addresses()) as client, run.new_directory() as directory:
            await asyncio.to_thread(_fill, client, "events")
            read_file = await asyncio.to_thread(_file_reader, client, directory)
            series = await _cpu_in_turn(run, scan=partial(_scan, client), file=read_file)
    return [_result(run, ours, series, "scan", ("file",), f"{_SCAN}; {_COUNT:,} {_EVENTS}")]


async def singles(run: Run) -> Sequence[Result]:
    """On batches of one record, compare a scan with pyarrow on a file, and batches() with iteration."""
    async with run.ours(1) as ours:
        await _fill_singly(await ours.addresses())
        with Client(await ours.addresses()) as client, run.new_directory() as directory:
            series = await _cpu_in_turn(
                run,
                singles=partial(_scan, client),
                file=await asyncio.to_thread(_file_reader, client, directory),
                batches=partial(_batched, client),
                iteration=partial(_iterated, client),
            )
    what = f"single-record batches of {_COUNT:,} {_EVENTS}"
    return [
        _result(run, ours, series, "singles", ("file",), f"{_SCAN}; {what}"),
        _result(run, ours, series, "batches", ("iteration",), f"batches(merged=True); {what}"),
    ]


async def export(run: Run) -> Sequence[Result]:
    """Measure the peak memory of `quorumlog export` at ten times the size."""

    async def once(topic: str) -> Sample:
        with run.new_directory() as directory:
            directory.mkdir()
            words = ["export", topic, str(directory / "events.parquet"), "--values", "json", "-s", server]
            took = await asyncio.to_thread(timed_command, words)
        return Sample(took.figures["memory_mb"])

    async with run.ours(1) as ours:
        (server,) = await ours.addresses()
        with Client(server) as client:
            await asyncio.to_thread(_fill, client, "small")
            await asyncio.to_thread(_fill, client, "large", times=10)
        works = {ours.name: partial(once, "large"), "small": partial(once, "small")}
        series = await run.in_turn(works, warms_up=False)
    what = f"peak memory of an export to Parquet of ten times the peer's {_COUNT:,} {_EVENTS}"
    return [run.result("tables-export", "MB", "lower", series, Sides(ours), what)]


def _events() -> Any:
    import pyarrow as pa

    numbers = range(_COUNT)
    columns = {
        "id": numbers,
        "user": [f"user-{number % 1_000}" for number in numbers],
        "kind": [("view", "click", "order")[number % 3] for number in numbers],
        "page": [f"/items/{number % 9_973}" for number in numbers],
        "price": [number % 9_000 / 100 for number in numbers],
        "at": [1_700_000_000_000 + number for number in numbers],
    }
    return pa.table(columns)


def _fill(client: Client, topic: str, *, times: int = 1) -> None:
    client.create_topic(topic, _PARTITIONS)
    table = _events()
    with client.producer() as producer:
        for _ in range(times):
            producer.send_frame(topic, table, key="user")


async def _fill_singly(servers: Sequence[str]) -> None:
    """Store each event as a batch of its own. Many share a request, to save round trips."""
    serialize = JsonSerializer()
    async with AsyncClient(servers) as client:
        await client.create_topic("events", _PARTITIONS)
        for rows in _events().to_batches(_SINGLES_AT_ONCE):
            batches = []
            for row in rows.to_pylist():
                key = row["user"].encode()
                header, body = encode_record(serialize(row), key, (), row["at"])
                partition = partition_of_key(key, _PARTITIONS)
                batches.append(TopicBatch(topic="events", partition=partition, header=header, body=body))
            await write(client, batches)


def _file_reader(client: Client, directory: Path) -> Callable[[], object]:
    import pyarrow.json

    directory.mkdir()
    file = directory / "events.jsonl"
    file.write_bytes(b"\n".join(_batched(client)))
    return partial(pyarrow.json.read_json, file)


def _scan(client: Client) -> None:
    table = client.scan("events", values="json").to_table()
    assert len(table) == _COUNT


def _batched(client: Client) -> list[Any]:
    with client.consumer("events", end="latest") as consumer:
        return [value for batch in consumer.batches(merged=True) for value in batch.values]


def _iterated(client: Client) -> list[Any]:
    with client.consumer("events", end="latest") as consumer:
        return [record.value for record in consumer]


async def _cpu_in_turn(run: Run, **works: Callable[[], object]) -> AllSeries:
    async def once(work: Callable[[], object]) -> Sample:
        began_s = time.process_time()
        await asyncio.to_thread(work)
        return Sample(time.process_time() - began_s)

    return await run.in_turn({name: partial(once, work) for name, work in works.items()})


def _result(run: Run, ours: Ours, series: AllSeries, name: str, peers: Sequence[str], what: str) -> Result:
    sides = {ours.name: series[name], **{peer: series[peer] for peer in peers}}
    conditions = f"CPU time of all the client's threads for {what}"
    return run.result(f"tables-{name}", "s", "lower", sides, Sides(ours), conditions)
