"""Readers of event streams: `python -m bench.load.event_streams JOB`. See worker.py for the protocol.

JOB      {"job": "follow", "address", "topic", "streams", "keyed"}: it is ready when all streams are open
order    {"count"}: the records that are written, each as `record_of` returns it
answer   "times_s": from the planned sending to each delivery

JOB      {"job": "subscribe", ...}: the same for a NATS server, where "topic" is a subject

JOB      {"job": "bystander", "addresses", "topic"}: awaits one write at a time
order    {"seconds"}
answer   "times_s": of each write

The readers use raw sockets and regular expressions, so that the node is the limit.
"""

from __future__ import annotations

import asyncio
import json
import re
import resource
import sys
import time
from collections.abc import AsyncIterator, Sequence
from contextlib import ExitStack, asynccontextmanager
from typing import Any, Final

import uvloop

from bench.load.worker import Work, serve
from quorumlog.client import AsyncClient
from quorumlog.proto.grpc_names import split_address

_VALUE: Final = re.compile(rb'"value":"(\d+) ([\d.]+) ')
_PAYLOAD: Final = re.compile(rb"\n(\d+) ([\d.]+) ")  # of a NATS message
_CHUNK_HEAD: Final = re.compile(rb"\r\n[0-9a-f]+\r\n")  # it can be in the middle of an event
_VALUE_BYTES: Final = 100
_OPENED_AT_ONCE: Final = 50  # the HTTP port takes 128 connections that have no request in flight
_DELIVERED_S: Final = 60.0
_LINGER_S: Final = 0.2  # after the last expected record, for those that should not come
_POLL_S: Final = 0.05
_PAUSE_S: Final = 0.01  # between the bystander's writes


def record_of(number: int, due_s: float, keys: int) -> tuple[bytes, bytes]:
    """Return the value and the key of a record. The keys take turns."""
    return (b"%d %.6f " % (number, due_s)).ljust(_VALUE_BYTES, b"x"), b"%d" % (number % keys)


class Stream(asyncio.Protocol):
    """One event stream, which notes the number and the age of each record."""

    def __init__(self) -> None:
        self.numbers: list[int] = []
        self.ages_s: list[float] = []
        self.status: asyncio.Future[bytes] = asyncio.Future()  # the response's first line
        self.has_ended = False
        self._rest = b""

    def data_received(self, data: bytes) -> None:
        now_s = time.perf_counter()
        if not self.status.done():
            self.status.set_result(data.partition(b"\r\n")[0])
        for number, due_s in self._records_in(self._rest + data):
            self.numbers.append(int(number))
            self.ages_s.append(now_s - float(due_s))

    def _records_in(self, data: bytes) -> list[tuple[bytes, bytes]]:
        events, _, self._rest = _CHUNK_HEAD.sub(b"", data).rpartition(b"\n\n")
        return _VALUE.findall(events)

    def connection_lost(self, exc: Exception | None) -> None:
        self.has_ended = True
        if not self.status.done():
            self.status.set_result(b"")


class Subscription(Stream):
    """One NATS subscription. Its `status` is the server's response to a PING after the SUB."""

    def data_received(self, data: bytes) -> None:
        if self.status.done():
            super().data_received(data)
        elif b"PONG" in data:
            self.status.set_result(b"PONG")

    def _records_in(self, data: bytes) -> list[tuple[bytes, bytes]]:
        messages, _, self._rest = data.rpartition(b"x\r\n")
        return _PAYLOAD.findall(messages)


def wrong_streams(streams: Sequence[Stream], count: int, *, keyed: bool) -> list[int]:
    """Return the streams that do not have exactly their records, once. One key's must be in order, too."""
    if keyed:
        return [key for key, each in enumerate(streams) if each.numbers != [*range(key, count, len(streams))]]
    return [number for number, each in enumerate(streams) if sorted(each.numbers) != [*range(count)]]


async def _open(job: dict[str, Any], number: int, stack: ExitStack) -> Stream:
    host, port = split_address(job["address"])
    kind = Subscription if job["job"] == "subscribe" else Stream
    transport, stream = await asyncio.get_running_loop().create_connection(kind, host, port)
    stack.callback(transport.close)
    if kind is Subscription:
        transport.write(f'CONNECT {{"verbose":false}}\r\nSUB {job["topic"]} 1\r\nPING\r\n'.encode())
        assert await stream.status, f"subscription {number} was refused"
        return stream
    target = f"/v1/topics/{job['topic']}/records?from_end=true" + (f"&key={number}" if job["keyed"] else "")
    head = f"GET {target} HTTP/1.1\r\nHost: {job['address']}\r\nAccept: text/event-stream\r\n\r\n"
    transport.write(head.encode())
    status = await stream.status
    assert status.startswith(b"HTTP/1.1 200"), f"stream {number}: {status!r}"
    return stream


@asynccontextmanager
async def _following(job: dict[str, Any]) -> AsyncIterator[Work]:
    _, most_files = resource.getrlimit(resource.RLIMIT_NOFILE)
    resource.setrlimit(resource.RLIMIT_NOFILE, (most_files, most_files))
    streams: list[Stream] = []

    async def work(order: dict[str, Any]) -> list[float]:
        expected = order["count"] * (min(1, len(streams)) if job["keyed"] else len(streams))
        async with asyncio.timeout(_DELIVERED_S):
            while sum(len(each.numbers) for each in streams) < expected:
                assert not any(each.has_ended for each in streams), "the node has ended a stream"
                await asyncio.sleep(_POLL_S)
        await asyncio.sleep(_LINGER_S)
        wrong = wrong_streams(streams, order["count"], keyed=job["keyed"])
        assert not wrong, f"these streams have other records than their own: {wrong}"
        return [age_s for each in streams for age_s in each.ages_s]

    with ExitStack() as stack:
        for first in range(0, job["streams"], _OPENED_AT_ONCE):
            numbers = range(first, min(first + _OPENED_AT_ONCE, job["streams"]))
            streams += await asyncio.gather(*(_open(job, number, stack) for number in numbers))
        yield work


@asynccontextmanager
async def _bystander(job: dict[str, Any]) -> AsyncIterator[Work]:
    async with AsyncClient(job["addresses"]) as client, client.producer() as producer:
        await producer.send(job["topic"], b"x")

        async def work(order: dict[str, Any]) -> list[float]:
            times_s, end_s = list[float](), time.perf_counter() + order["seconds"]
            while (began_s := time.perf_counter()) < end_s:
                await producer.send(job["topic"], b"x")
                times_s.append(time.perf_counter() - began_s)
                await asyncio.sleep(_PAUSE_S)
            return times_s

        yield work


if __name__ == "__main__":
    _job = json.loads(sys.argv[1])
    _jobs = {"follow": _following, "subscribe": _following, "bystander": _bystander}
    uvloop.run(serve(_jobs[_job["job"]](_job)))
