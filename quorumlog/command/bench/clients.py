"""The clients of `quorumlog bench`: they put load on a cluster, and measure it."""

from __future__ import annotations

import asyncio
import time
from collections.abc import Sequence
from contextlib import suppress

from quorumlog.client.aio import AsyncClient
from quorumlog.client.base.errors import QuorumlogError
from quorumlog.client.producer.producer import AsyncProducer
from quorumlog.command.bench.load import Load, Meter, Ticket, Tickets, Values, sent_s

_IN_FLIGHT_S = 5.0  # a stopped load waits this long for batches in flight
_ARRIVAL_S = 10.0  # after the last acknowledgement, for the reader

clock = time.perf_counter


class _Abandoned(Exception):
    """The benchmark was stopped, and its batches in flight did not finish in time."""


class Stop:
    """Signals the benchmark to end early: after Ctrl-C, or a failure that retries cannot solve."""

    def __init__(self) -> None:
        self.event = asyncio.Event()
        self.failure: QuorumlogError | None = None

    def fail(self, error: QuorumlogError) -> None:
        """Stop the benchmark because of an error. Only the first error is kept."""
        self.failure = self.failure or error
        self.event.set()


class Producers:
    """Sends the benchmark's records; `meter` counts the acknowledged ones."""

    def __init__(self, topic: str, load: Load, values: Values, stop: Stop) -> None:
        self.meter = Meter(clock())
        self._topic = topic
        self._load = load
        self._values = values
        self._stop = stop
        self._tickets = Tickets(load, self.meter.began_s)
        self._turn = asyncio.Lock()  # one worker waits for its planned time, the others for the lock

    async def run(self, client: AsyncClient, compression: str | None, *, open_first: bool = True) -> None:
        """Send records until the benchmark is complete or stopped.

        With `open_first`, an empty record is sent before the timing starts, to initialize the producer.
        """
        with suppress(_Abandoned):
            async with client.producer(compression_type=compression) as producer:
                if open_first:
                    await producer.send(self._topic, b"")
                self.meter.began_s = clock()
                self._tickets = Tickets(self._load, self.meter.began_s)
                workers = [asyncio.create_task(self._work(producer)) for _ in range(self._load.concurrency)]
                if not await _all_ended(workers, self._stop):
                    raise _Abandoned  # otherwise leaving the block waits for the records in flight

    async def _work(self, producer: AsyncProducer) -> None:
        while not self._stop.event.is_set():
            ticket = await self._next()
            if ticket is None:
                return
            await self._send(producer, ticket)

    async def _next(self) -> Ticket | None:
        async with self._turn:
            ticket = self._tickets.take(clock())
            if ticket is not None and ticket.intended_s is not None:
                await _until(ticket.intended_s)
        return ticket

    async def _send(self, producer: AsyncProducer, ticket: Ticket) -> None:
        start_s = clock() if ticket.intended_s is None else ticket.intended_s
        values = self._values.take(ticket.count, start_s)
        try:
            await producer.send_many(self._topic, values)
        except QuorumlogError as error:
            self.meter.failed += ticket.count
            self._stop.fail(error)  # the producer has retried already
            return
        except asyncio.CancelledError:  # after a stop
            self.meter.failed += ticket.count
            raise
        now_s = clock()
        self.meter.latencies.record(now_s - start_s, ticket.count)
        self.meter.done(ticket.count, ticket.count * self._load.size, now_s)


class Consumers:
    """Reads a topic from start to end, with several readers that each read all of it."""

    def __init__(self, topic: str, load: Load, stop: Stop) -> None:
        self.meter = Meter(clock())
        self._topic = topic
        self._load = load
        self._stop = stop

    async def run(self, client: AsyncClient) -> None:
        """Read the topic until the benchmark is complete or stopped."""
        self.meter.began_s = clock()
        readers = [asyncio.create_task(self._read(client)) for _ in range(self._load.concurrency)]
        await _all_ended(readers, self._stop)

    async def _read(self, client: AsyncClient) -> None:
        most, duration_s = self._load.records, self._load.duration_s
        read = 0
        async with client.consumer(self._topic, start="earliest", end="latest") as consumer:
            async for batch in consumer.batches():
                now_s = clock()
                self.meter.done(len(batch), sum(len(value or b"") for value in batch.values), now_s)
                read += len(batch)
                is_late = duration_s is not None and now_s - self.meter.began_s >= duration_s
                if is_late or self._stop.event.is_set() or (most is not None and read >= most):
                    return


class TailReader:
    """Measures end-to-end latency: from each record's scheduled send time until it is consumed."""

    def __init__(self, topic: str, run: bytes) -> None:
        self.meter = Meter(clock())
        self._topic = topic
        self._run = run
        self._arrived = asyncio.Event()

    async def run(self, client: AsyncClient, ready: asyncio.Event) -> None:
        """Read until cancelled. Set `ready` when the starting offset is known."""
        async with client.consumer(self._topic, start="latest") as consumer:
            await consumer.start()
            self.meter.began_s = clock()
            ready.set()
            async for batch in consumer.batches():
                self._take(batch.values, clock())
                self._arrived.set()

    def _take(self, values: Sequence[bytes | None], now_s: float) -> None:
        for value in values:
            intended_s = sent_s(value, self._run)
            if value is not None and intended_s is not None:
                self.meter.latencies.record(now_s - intended_s)
                self.meter.done(1, len(value), now_s)

    async def wait_for(self, records: int) -> None:
        """Wait until that many records have arrived, or for _ARRIVAL_S."""
        with suppress(TimeoutError):
            async with asyncio.timeout(_ARRIVAL_S):
                while self.meter.records < records:
                    self._arrived.clear()
                    await self._arrived.wait()


async def _all_ended(tasks: list[asyncio.Task[None]], stop: Stop) -> bool:
    """Await the benchmark's tasks, raising their errors. Return False if any hang after `stop` is set."""
    stopped = asyncio.create_task(stop.event.wait())
    everything = asyncio.gather(*tasks)
    try:
        await asyncio.wait((everything, stopped), return_when=asyncio.FIRST_COMPLETED)
        if not everything.done():
            await asyncio.wait((everything,), timeout=_IN_FLIGHT_S)
        if everything.done():
            await everything
            return True
        return False
    finally:
        stopped.cancel()
        for task in tasks:
            task.cancel()
        await asyncio.gather(*tasks, stopped, everything, return_exceptions=True)


async def _until(time_s: float) -> None:
    """Sleep until `time_s` in a thread, which is accurate to 0.1 ms; event loop timers only to 1 ms."""
    if time_s > clock():
        await asyncio.to_thread(_sleep_until, time_s)


def _sleep_until(time_s: float) -> None:
    time.sleep(max(0.0, time_s - clock()))
