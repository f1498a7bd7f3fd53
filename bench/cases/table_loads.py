"""Opening a table, in memory and into a new file, beside etcd; and a linearizable lookup in one."""

from __future__ import annotations

import asyncio
import time
from collections.abc import Sequence
from contextlib import AsyncExitStack
from functools import partial
from itertools import product
from pathlib import Path
from typing import Final

from bench.measure import Sample, closed_loop
from bench.peers.etcd_client import EtcdClient
from bench.result import Result
from bench.run import Once, Run, Sides
from quorumlog.client import AsyncClient, ProducerRecord
from quorumlog.client.table.table import AsyncTable

_COUNTS: Final = {"1e5": 100_000, "1e6": 1_000_000}
_STORES: Final = {"memory": "memory", "file": "a new file"}
_VALUE: Final = b"x" * 100
_PARTITIONS: Final = 16
_STRIDE: Final = 7_919  # a prime, which spreads the keys
_AT_A_TIME: Final = 10_000
_ETCD_AT_A_TIME: Final = 125
_GETS: Final = 300

LOADS: Final = tuple(f"table-load-{store}-{size}" for size, store in product(_COUNTS, _STORES))
GET: Final = "table-get-1000"


async def loads(run: Run) -> Sequence[Result]:
    """Measure each size in turns. etcd's keys are loaded into a dict."""
    results = []
    async with run.sides("etcd") as sides, AsyncExitStack() as stack:
        ours = sides.ours
        for size, count in _COUNTS.items():
            keys = [b"k%08d" % (number * _STRIDE % count) for number in range(count)]
            await _fill(ours.client, topic := await ours.target(_PARTITIONS), keys)
            works: dict[str, Once] = {
                store: partial(_open, run, ours.client, topic, count, store) for store in _STORES
            }
            for side in sides.peers:
                etcd = await stack.enter_async_context(EtcdClient((await side.addresses())[0]))
                await _fill_etcd(etcd, prefix := f"{await side.target()}/".encode(), keys)
                works[side.name] = partial(_load_etcd, etcd, prefix, count)
            del keys
            series = await run.in_turn(works, warms_up=False)
            for store, what in _STORES.items():
                compared = {
                    ours.name: series[store],
                    **{side.name: series[side.name] for side in sides.peers},
                }
                about = f"loading {count:,} keys of 100 B in no order into {what}; {_PARTITIONS} partitions"
                results.append(run.result(f"table-load-{store}-{size}", "s", "lower", compared, sides, about))
    return results


async def linearizable_get(run: Run) -> Sequence[Result]:
    """Compare a topic of 1,000 partitions with one of a single partition."""
    async with run.ours() as ours, AsyncExitStack() as stack:
        works: dict[str, Once] = {}
        for name, partitions in (ours.name, 1_000), ("one partition", 1):
            await _fill(
                ours.client, topic := await ours.target(partitions), [b"%d" % each for each in range(5_000)]
            )
            works[name] = partial(_gets, await stack.enter_async_context(ours.client.table(topic)))
        series = await run.in_turn(works)
    what = "a linearizable get() in a table of 1,000 partitions"
    return [run.result(GET, "ms", "lower", series, Sides(ours), what)]


async def _gets(table: AsyncTable) -> Sample:
    async def get() -> None:
        assert await table.get(b"7", consistency="linearizable") == _VALUE

    return (await closed_loop(get, _GETS)).latency()


async def _fill(client: AsyncClient, topic: str, keys: Sequence[bytes]) -> None:
    async with client.producer() as producer:
        for first in range(0, len(keys), _AT_A_TIME):
            await producer.send_records(
                topic, [ProducerRecord(_VALUE, key) for key in keys[first : first + _AT_A_TIME]]
            )


async def _fill_etcd(etcd: EtcdClient, prefix: bytes, keys: Sequence[bytes]) -> None:
    firsts = iter(range(0, len(keys), _ETCD_AT_A_TIME))

    async def write() -> None:
        for first in firsts:
            await etcd.put_all((prefix + key, _VALUE) for key in keys[first : first + _ETCD_AT_A_TIME])

    await asyncio.gather(*(write() for _ in range(8)))


async def _open(run: Run, client: AsyncClient, topic: str, count: int, store: str) -> Sample:
    with run.new_directory() as directory:
        directory.mkdir()
        path, written, began_s = directory / "table.db", _written_bytes(), time.perf_counter()
        async with client.table(topic, store=path if store == "file" else None) as table:
            took_s = time.perf_counter() - began_s
            assert await table.count() == count
        figures = (
            {"written_to_size": (_written_bytes() - written) / path.stat().st_size} if store == "file" else {}
        )
    return Sample(took_s, figures=figures)


async def _load_etcd(etcd: EtcdClient, prefix: bytes, count: int) -> Sample:
    began_s = time.perf_counter()
    found = await etcd.load(prefix)
    took_s = time.perf_counter() - began_s
    assert len(found) == count
    return Sample(took_s)


def _written_bytes() -> int:
    """Return how much this process has passed to write calls."""
    return int(dict(line.split(": ") for line in Path("/proc/self/io").read_text().splitlines())["wchar"])
