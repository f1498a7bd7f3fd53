"""Worker: runs a generated program.

It is written once, as coroutines. With the synchronous client nothing in them ever suspends, so they run on
a plain thread without an event loop, and call what `with` and `for` would call.
"""

from __future__ import annotations

import asyncio
import contextvars
import ctypes
import inspect
import itertools
import sys
import threading
import time
from collections.abc import Callable, Coroutine
from concurrent.futures import Future
from contextlib import AsyncExitStack, suppress
from typing import Any

from quorumlog.client import AlreadyDone, AsyncClient, Client, ClientClosed, RecordBatch, SqlOffsets
from tests.explore.workers.ledger import Call, Ledger
from tests.explore.workers.program import Program

_SLOW_S = 0.02
_BLOCKING_S = 0.055  # longer than the client goes without giving its event loop a turn
_REBALANCE_S = 0.18  # just less than the leader waits for more members before it assigns partitions
_LOOK_S = 0.05


class Failed(Exception):
    """A handler has failed, and the record is to be retried."""


class Fatal(Exception):
    """A handler has failed, and the program ends."""


# What a program may end with, beside Fatal, once it is stopping.
_RAISED = {
    "sys.exit": SystemExit,
    "Ctrl-C": KeyboardInterrupt,
    "cancel": asyncio.CancelledError,
    "close": ClientClosed,
    "client close": ClientClosed,
}


class Worker:
    """See the module."""

    def __init__(self, program: Program, ledger: Ledger, address: str, rebalance: Callable[[], None]) -> None:
        """`rebalance` starts the second member."""
        self.left: Future[None] = Future()  # done when it has left its group, although a handler may hang
        self.errors: list[BaseException] = []  # that it must not raise
        self.released = threading.Event()  # ends a handler that hangs
        self.in_flight: set[int] = set()  # the values that it received last
        self._program = program
        self._ledger = ledger
        self._address = address
        self._rebalance = rebalance
        self._store = SqlOffsets(ledger.connect) if program.kind == "SqlOffsets" else None
        self._counts = itertools.count(1)
        self._expected = Fatal, _RAISED.get(program.stop, Fatal)
        self._is_stopping = False
        self._is_closed_outside = False

    def run(self) -> None:
        """Run the program on this thread."""
        self._thread_id = threading.get_ident()
        if self._program.is_async:
            asyncio.run(self._on_loop())
        else:
            _complete(self._leaving(self._main()))

    async def _on_loop(self) -> None:
        self._loop, self._task = asyncio.get_running_loop(), asyncio.current_task()
        await self._leaving(self._main())
        if self._is_closed_outside:
            await self._closer

    async def _leaving(self, work: Coroutine[Any, Any, None], *, is_outside: bool = False) -> None:
        try:
            await work
        except BaseException as error:  # noqa: BLE001 - the oracle reports it
            if is_outside or not (self._is_stopping and isinstance(error, self._expected)):
                self.errors.append(error)
        if is_outside == self._is_closed_outside:
            self.left.set_result(None)

    # Ways of closing.

    async def _main(self) -> None:
        closing = self._program.closing
        self._client = (AsyncClient if self._program.is_async else Client)(self._address)
        async with AsyncExitStack() as blocks:
            if "client.close()" not in closing:
                await self._enter(blocks, self._client)
            self._reader = self._open()
            if self._reader is not None and closing in ("with", "except inside with"):
                await self._enter(blocks, self._reader)
            closed = self._client if "client.close()" in closing else self._reader
            try:
                await self._read()
            except self._expected:
                if not closing.startswith("except"):
                    raise
                if self._program.stop == "cancel":
                    self._task.uncancel()
            finally:
                if closing.startswith("finally"):
                    await _done(closed.close())
            if closing.startswith("except, then"):
                await _done(closed.close())

    async def _enter(self, blocks: AsyncExitStack, manager: Any) -> Any:
        """Begin a `with` block."""
        enter = blocks.enter_async_context if self._program.is_async else blocks.enter_context
        return await _done(enter(manager))

    def _open(self) -> Any:
        program, topic, group = self._program, self._ledger.topic, self._ledger.name
        if program.is_consumer:
            commits = {"commit": program.commit, "commit_interval_ms": program.commit_interval_ms}
            return self._client.consumer(topic, group=group, offsets=self._store, **commits)
        if program.kind == "processor":
            return self._client.processor(topic, group=group, max_records=program.size)
        if program.kind == "queue":
            return self._client.queue(topic, group=group, **self._handler_options)
        return None

    @property
    def _handler_options(self) -> dict[str, Any]:
        idle_ms = 400 if self._program.stop == "idle" else None
        return {"concurrency": min(self._program.size, 4), "idle_ms": idle_ms}

    # Ways of reading.

    async def _read(self) -> None:
        program = self._program
        if program.reading == "handler":
            return await self._run_handlers()
        receive = self._receiver()
        while True:
            delivery = await receive()
            if not program.is_batched:
                self.in_flight = {int(delivery.value)}
            elif delivery:
                self.in_flight = set()
            else:
                continue
            if not await self._handle_all(delivery):
                return None
            is_done = self._is_stopping and program.stop == "break" and program.kind != "queue"
            if is_done or (program.is_consumer and program.commit == "manual"):
                await _done(self._reader.commit())
            if self._is_stopping and program.stop in ("break", "return"):
                return None

    def _receiver(self) -> Callable[[], Any]:
        """Return a coroutine function that gets the next record, job or batch."""
        reader, reading = self._reader, self._program.reading
        if reading in ("getone", "getbatch", "next_batch", "next_job"):
            return lambda: _done(getattr(reader, reading)())
        if reading == "getmany":
            return lambda: _done(reader.getmany(max_records=self._program.size))
        source = reader.batches() if reading == "batches" else reader
        step = aiter(source).__anext__ if self._program.is_async else iter(source).__next__
        return lambda: _done(step())

    async def _handle_all(self, delivery: Any) -> bool:
        """Handle what was received; return False to leave in the middle of it."""
        program = self._program
        records = delivery.records() if isinstance(delivery, RecordBatch) else delivery
        rest = iter(records if program.is_batched else [delivery])
        for record in rest:
            self.in_flight.add(int(record.value))
            try:
                call = await self._handle(record, delivery if program.kind == "processor" else None)
            except Failed:
                await self._retry([record, *rest])
                return True
            if self._store is not None:
                self._ledger.save(self._store, call, record)
            elif program.kind == "queue":
                await self._acknowledge(record, call)
            if self._is_stopping and program.stop == "return":
                return False
        return True

    async def _retry(self, records: list[Any]) -> None:
        if self._program.kind == "processor":
            self._reader.drop()
        elif self._program.kind == "queue":
            await _done(records[0].nack(delay="0s"))
        else:
            for partition, offset in {each.partition: each.offset for each in reversed(records)}.items():
                await _done(self._reader.seek(self._ledger.topic, partition, offset))

    async def _acknowledge(self, job: Any, call: Call) -> None:
        if self._program.reading == "transaction":
            async with AsyncExitStack() as block:
                block.enter_context(suppress(AlreadyDone))  # after a timeout
                transaction = await self._enter(block, self._client.transaction())
                transaction.send(self._ledger.name, call.result)
                transaction.ack(job)
        else:
            await _done(job.ack() if self._program.reading == "for" else job.ack_nowait())

    async def _run_handlers(self) -> None:
        program, ledger = self._program, self._ledger

        def in_thread(record: Any, results: Any = None) -> None:
            _complete(self._handle(record, results))

        handler = self._handle if program.is_async else in_thread
        if program.kind == "queue":
            return await _done(self._reader.run(handler))
        options = {"handler": handler, "attempts": 2, **self._handler_options}
        return await _done(self._client.process(ledger.topic, group=ledger.name, **options))

    # Handlers.

    async def _handle(self, record: Any, results: Any = None) -> Call:
        program, count = self._program, next(self._counts)
        call = self._ledger.begin("worker", record)
        if results is not None:  # first: the result of an unfinished call must not be written
            results.send(self._ledger.name, call.result)
        if count == program.rebalance_at and program.rebalance != "none":
            self._rebalance()
            await self._work(_REBALANCE_S + program.jitter_s)
        if program.handler in ("slow", "blocking"):
            await self._work(_SLOW_S if program.handler == "slow" else _BLOCKING_S)
        elif program.handler == "raising" and count == program.stop_at - 1:
            raise Failed
        if count == program.stop_at:
            self._is_stopping = True
            await self._stop()
            while program.handler == "hanging":
                await self._work(_LOOK_S)
                if self.released.is_set():
                    raise Fatal
        if self._is_stopping and program.stop == "exception":  # in each attempt of process()
            raise Fatal
        self._ledger.finish(call)
        return call

    async def _work(self, seconds: float) -> None:
        awaits = self._program.is_async and self._program.handler != "blocking"
        await _done((asyncio.sleep if awaits else time.sleep)(seconds))

    # Ways of stopping.

    async def _stop(self) -> None:
        program = self._program
        if program.stop == "sys.exit":
            sys.exit(3)
        elif program.stop == "cancel":
            self._loop.call_later(program.jitter_s, self._task.cancel)
        elif program.stop == "Ctrl-C" and program.reading != "handler":
            raise KeyboardInterrupt
        elif program.stop == "Ctrl-C":  # for the thread that waits in run() or process(), as a signal does
            interrupt = ctypes.py_object(KeyboardInterrupt)
            ctypes.pythonapi.PyThreadState_SetAsyncExc(ctypes.c_ulong(self._thread_id), interrupt)
        elif program.stop == "close in the handler":
            await _done(self._reader.close())
        elif program.stop in ("close", "client close"):
            self._is_closed_outside = True
            closing = self._leaving(self._close_outside(), is_outside=True)
            if program.is_async:  # not in the handler's context
                self._closer = self._loop.create_task(closing, context=contextvars.Context())
            else:
                threading.Thread(target=_complete, args=[closing], daemon=True).start()

    async def _close_outside(self) -> None:
        await _done((self._reader if self._program.stop == "close" else self._client).close())


async def _done(result: Any) -> Any:
    """Return the result of a call to either client."""
    return await result if inspect.isawaitable(result) else result


def _complete(work: Coroutine[Any, Any, Any]) -> None:
    """Run a coroutine that never suspends."""
    with suppress(StopIteration):
        work.send(None)
        raise AssertionError("a synchronous program has awaited something")
