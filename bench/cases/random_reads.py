"""One record at a random offset, through read() with default settings: on a cluster, and in an embedded log.

Each side makes blocking calls from one thread, and checks every value.
"""

from __future__ import annotations

import asyncio
import os
import random
import sqlite3
import statistics
import time
from base64 import b64encode
from collections.abc import Callable, Iterable, Sequence
from contextlib import AsyncExitStack, ExitStack, closing
from functools import partial
from itertools import islice, product
from typing import Final, TypeAlias

import grpc
from nats.js import JetStreamContext

import quorumlog
from bench import machine
from bench.measure import Sample, closed_loop
from bench.peers.etcd import EtcdCluster
from bench.peers.etcd_client import EtcdClient, blocking_get
from bench.peers.nats import NatsCluster
from bench.peers.nats_client import connected
from bench.result import Result
from bench.run import Once, Run
from bench.sides import Ours
from quorumlog.client import Client
from quorumlog.proto.methods import Method
from quorumlog.proto.protocol import KEY_BYTES
from quorumlog.proto.records_pb2 import ConsumeRecordsRequest, ConsumeRecordsResponse

_SIZES: Final = {"1e4": 10_000, "1e6": 1_000_000, "1e7": 10_000_000}
_SMALL: Final = _SIZES["1e4"]
_SINGLES: Final = 2_000  # records that are written one at a time
_WHOLE: Final = 200_000  # records in batches that can only be read whole
_READS: Final = 200  # per repeat
_SLOW_READS: Final = 20
_AT_A_TIME: Final = 50_000
_BATCH_RECORDS: Final = 10_300  # a batch of the default size has a few less
_SHORT_LOG: Final = "10,000 records"

_ON_CLUSTER: Final = {
    "1e4": "read() at a follower, in a log of 10,000 records",
    "1e7": "the same in a log of 10 million records, on a cluster of its own",
    "singles": "read() at a follower, of records that were written one at a time",
    "records": "Records/Consume from a plain stub, in a log of 10 million records",
    "first": "read() of a batch of 1 MiB that the node has not indexed yet",
    "compressed": "read() of a batch of 1 MiB that is compressed with lz4",
    "encrypted": "read() of an encrypted batch of 1 MiB",
}
CLUSTER_CASES: Final = tuple(f"random-reads-{name}" for name in _ON_CLUSTER)
EMBEDDED_CASES: Final = tuple(f"random-reads-embedded-{name}" for name in (*_SIZES, "singles"))

_Read: TypeAlias = Callable[[int], bytes | None]


async def on_cluster(run: Run) -> Sequence[Result]:
    """Measure three clusters in turn: with a short log, a long one, and a key. Peers have the short log."""
    key = {"encryption.key_command": f"echo {b64encode(os.urandom(KEY_BYTES)).decode()}"}
    async with AsyncExitStack() as stack:
        sides = await stack.enter_async_context(run.sides("etcd", "nats"))
        long_log = await stack.enter_async_context(run.ours())
        encrypted = await stack.enter_async_context(run.ours(settings=key))
        short = await _Follower.of(stack, sides.ours)
        works = await _of_long_log(stack, await _Follower.of(stack, long_log))
        works["1e4"] = _random(await short.filled("bulk", _SMALL), _SMALL)
        works["singles"] = _random(await short.filled("singles", _SINGLES), _SINGLES)
        works["compressed"] = _random(await short.filled("lz4", _WHOLE), _WHOLE, _SLOW_READS)
        read = await (await _Follower.of(stack, encrypted)).filled("bulk", _WHOLE)
        works["encrypted"] = _random(read, _WHOLE, _SLOW_READS)
        for side in sides.peers:
            if isinstance(side, EtcdCluster):
                works[side.name] = await _of_etcd(stack, side)
            elif isinstance(side, NatsCluster) and side.name == "nats":
                works[side.name] = await _of_nats(stack, side)
        series = await run.in_turn(works)
        results = []
        for name, work in _ON_CLUSTER.items():
            compared = {sides.ours.name: series[name]}
            compared |= {each: series[each] for each in _peers_of(name) if each in series}
            if name == "1e7":
                compared[_SHORT_LOG] = series["1e4"]
            what = f"{work}; records of 100 B; etcd: a serializable Range at a follower; NATS: a direct get"
            results.append(run.result(f"random-reads-{name}", "ms", "lower", compared, sides, what))
        return results


def _peers_of(case: str) -> tuple[str, ...]:
    if case == "1e4":
        return "etcd", "nats"
    return ("etcd",) if case in ("1e7", "singles", "records") else ()


async def embedded(run: Run) -> Sequence[Result]:
    """Measure a log of each size, and a table of sqlite3 with as many rows."""
    with ExitStack() as stack:
        directory = stack.enter_context(run.new_directory())
        directory.mkdir()
        works: dict[str, Once] = {}
        for name, count in {**_SIZES, "singles": _SINGLES}.items():
            log = stack.enter_context(quorumlog.open(directory / name))
            await asyncio.to_thread(_fill, log, name, count)
            works[name] = _random(await _warmed(partial(_read_value, log, name, None), count), count)
            table = sqlite3.connect(directory / f"{name}.db", check_same_thread=False)
            await asyncio.to_thread(_fill_table, stack.enter_context(closing(table)), count)
            works[f"sqlite3 {name}"] = _random(partial(_select, table), count)
        series = await run.in_turn(works)
    results = []
    for name in (*_SIZES, "singles"):
        peers = {"sqlite3": series[f"sqlite3 {name}"]}
        if name == "1e7":
            peers[_SHORT_LOG] = series["1e4"]
        what = f"embedded read(), and a select by primary key; records of 100 B; {machine.described()}"
        results.append(Result(f"random-reads-embedded-{name}", "ms", "lower", series[name], what, peers))
    return results


class _Follower:
    """A blocking client of one of our clusters, and the follower at which it reads."""

    def __init__(self, ours: Ours, client: Client, node_id: str) -> None:
        self.ours = ours
        self.client = client
        self.node_id = node_id

    @classmethod
    async def of(cls, stack: AsyncExitStack, ours: Ours) -> _Follower:
        client = stack.enter_context(Client(ours.nodes.servers))
        return cls(ours, client, (await ours.followers())[0].node_id)

    async def filled(self, topic: str, count: int) -> _Read:
        """Write a topic, read each batch once, and return the function that reads it."""
        await asyncio.to_thread(_fill, self.client, topic, count)
        await self.ours.settled()
        return await _warmed(partial(_read_value, self.client, topic, self.node_id), count)


async def _of_long_log(stack: AsyncExitStack, follower: _Follower) -> dict[str, Once]:
    count, nodes = _SIZES["1e7"], follower.ours.nodes
    read = await follower.filled("bulk", count)
    channel = stack.enter_context(_channel(nodes[follower.node_id].client_address))
    consume = channel.unary_unary(
        Method.RECORDS_CONSUME, ConsumeRecordsRequest.SerializeToString, ConsumeRecordsResponse.FromString
    )

    def plain(offset: int) -> bytes:
        request = ConsumeRecordsRequest(topic="bulk", offset=offset, exact=True, allow_stale=True)
        value: bytes = consume(request).records[0].value
        return value

    others = [node.node_id for node in nodes if node.node_id != follower.node_id]
    unread = product(others, range(0, count, _BATCH_RECORDS))

    async def first() -> Sample:
        places = list(islice(unread, _SLOW_READS))
        node_of = {offset: node_id for node_id, offset in places}
        return await asyncio.to_thread(
            _timed, lambda offset: _read_value(follower.client, "bulk", node_of[offset], offset), node_of
        )

    return {"1e7": _random(read, count), "records": _random(plain, count), "first": first}


async def _of_etcd(stack: AsyncExitStack, side: EtcdCluster) -> Once:
    leader, follower, *_ = await side.addresses()
    async with EtcdClient(leader) as client:
        for first in range(0, _SMALL, 100):
            await asyncio.gather(*(client.put(b"%d" % n, _value(n)) for n in range(first, first + 100)))
    await side.settled()
    get = blocking_get(stack.enter_context(_channel(follower)))
    return _random(lambda number: get(b"%d" % number), _SMALL)


async def _of_nats(stack: AsyncExitStack, side: NatsCluster) -> Once:
    """Fill a stream, and return a function that reads it. NATS has only an asynchronous client."""
    subject = await side.target()
    await side.fill(bytes(100), _SMALL)
    await side.settled()
    stream = await stack.enter_async_context(connected(await side.addresses()))
    return partial(_get, stream, subject)


async def _get(stream: JetStreamContext, name: str) -> Sample:
    async def get() -> None:
        sequence = random.randrange(_SMALL) + 1  # streams count from 1
        message = await stream.get_msg(name, sequence, direct=True)
        assert message.seq == sequence, message

    return (await closed_loop(get, _READS)).latency()


def _channel(address: str) -> grpc.Channel:
    return grpc.insecure_channel(address, [("grpc.enable_http_proxy", 0)])


def _value(offset: int) -> bytes:
    return b"%100d" % offset


def _fill(client: Client, topic: str, count: int) -> None:
    """Write a topic. The one named "singles" gets a call for each record, and "lz4" is compressed."""
    client.create_topic(topic)
    with client.producer(compression_type="lz4" if topic == "lz4" else None) as producer:
        if topic == "singles":
            for offset in range(count):
                producer.send(topic, _value(offset))
            return
        for first in range(0, count, _AT_A_TIME):
            producer.send_many(topic, list(map(_value, range(first, min(first + _AT_A_TIME, count)))))


def _fill_table(table: sqlite3.Connection, count: int) -> None:
    with table:
        table.execute("create table records (id integer primary key, value blob)")
        table.executemany("insert into records values (?, ?)", ((n, _value(n)) for n in range(count)))


def _select(table: sqlite3.Connection, number: int) -> bytes:
    value: bytes = table.execute("select value from records where id = ?", (number,)).fetchone()[0]
    return value


def _read_value(client: Client, topic: str, node_id: str | None, offset: int) -> bytes | None:
    return client.read(topic, offset, from_node=node_id).value


async def _warmed(read: _Read, count: int) -> _Read:
    await asyncio.to_thread(_timed, read, range(0, count, _BATCH_RECORDS // 2))
    return read


def _random(read: _Read, count: int, reads: int = _READS) -> Once:
    """Return a repeat. It reads its records twice, because some hosts evict idle pages within seconds."""

    def repeat() -> Sample:
        offsets = random.sample(range(count), reads)
        _timed(read, offsets)
        return _timed(read, offsets)

    return partial(asyncio.to_thread, repeat)


def _timed(read: _Read, offsets: Iterable[int]) -> Sample:
    times_s = []
    for offset in offsets:
        began_s = time.perf_counter()
        value = read(offset)
        times_s.append(time.perf_counter() - began_s)
        assert value == _value(offset), f"offset {offset}: got {value!r}"
    return Sample(statistics.median(times_s) * 1000, times_s)
