"""Delivery and BatchDelivery: the futures that a producer returns for submitted records."""

from __future__ import annotations

import asyncio
import logging
import time
from collections import Counter
from collections.abc import Callable, Generator
from contextlib import nullcontext
from copy import copy
from functools import partial
from itertools import groupby
from operator import itemgetter
from typing import Any, NoReturn, Protocol, TypeAlias

from quorumlog.client.base.callback_lock import lock_of
from quorumlog.client.base.callback_thread import CallbackThread
from quorumlog.client.base.errors import ClientClosed, DeliveryTimeout, QuorumlogError
from quorumlog.client.base.loop_thread import LoopThread
from quorumlog.client.base.metadata import BatchMetadata, RecordMetadata
from quorumlog.client.base.surface import shorten
from quorumlog.client.base.unknown_offset import UNKNOWN_OFFSET
from quorumlog.client.base.wait_limit import WaitLimit
from quorumlog.client.producer.batch import Batch, State
from quorumlog.client.producer.mixed import MixedBatch
from quorumlog.proto.token import NO_TOKEN

log = logging.getLogger("quorumlog.client")

# Called once per record: with None and its metadata, or with the error and metadata whose offset is -1.
OnDelivery: TypeAlias = Callable[[QuorumlogError | None, RecordMetadata], None]


class Undrained(Protocol):
    """Records that threads have submitted to a synchronous producer, but that are not yet in a batch."""

    limit: WaitLimit  # of a wait for one record

    @property
    def home(self) -> asyncio.AbstractEventLoop:
        """The loop that takes the records."""

    def __len__(self) -> int:
        """Return how many submitted records are not yet in a batch."""

    def topics(self) -> Counter[str]:
        """Return how many submitted records are not yet in a batch, by topic."""

    def drain(self) -> None:
        """Move the queued records into the producer's batches. Call this only on its event loop."""


class Receipts:
    """Records which batch each record went into, for records submitted through the synchronous producer.

    submit() returns a Delivery (a future) before the event loop has batched the record, so the Delivery finds
    its batch here later, by serial number. No Delivery is referenced here, so unused ones are freed at once.
    """

    __slots__ = ("batches", "inbox", "positions")

    def __init__(self, inbox: Undrained) -> None:
        self.inbox = inbox
        self.positions: dict[int, int] = {}
        self.batches: dict[int, Batch | MixedBatch] = {}  # written after `positions`: other threads read both


class Delivery:
    """A future for one submitted record. Await it, or call result(), to get its RecordMetadata.

    Both raise the error if the delivery failed, and flush() then does not raise it again.
    """

    __slots__ = ("_batch", "_position")

    def __init__(self, batch: Batch | MixedBatch | Receipts, position: int) -> None:
        self._batch = batch
        self._position = position  # in the batch; or the ticket

    @property
    def count(self) -> int:
        """The number of records, which is always 1."""
        return 1

    @property
    def done(self) -> bool:
        """Whether the record has been acknowledged or has failed."""
        found = self._located()
        return found is not None and found[0].done

    def __await__(self) -> Generator[Any, None, RecordMetadata]:
        if not self.done:
            yield from self._ended().__await__()
        return self.result()

    def result(self) -> RecordMetadata:
        """Block until the record is acknowledged. On an event loop, await the delivery instead."""
        found = self._located()
        if found is None or not found[0].done:
            waits_for = self._batch if found is None or isinstance(self._batch, Receipts) else found[0]
            LoopThread.shared().call(self._ended, limit=_limit_of(waits_for))
            found = self._located()
            assert found is not None
        batch, position = found
        _wait(batch)
        return record_outcome(batch, position)

    def _located(self) -> tuple[Batch | MixedBatch, int] | None:
        """Return the batch that has the record now and its position there, or None if none has it yet."""
        place, at = self._batch, self._position
        if isinstance(place, Receipts):
            if (batch := place.batches.get(at)) is None:
                return None
            at, place = place.positions[at], batch
        return (place, at) if isinstance(place, Batch) else place.place_of(at)

    async def _ended(self) -> None:
        if isinstance(self._batch, Receipts):
            _check_home(self._batch.inbox.home)
            self._batch.inbox.drain()
        while (found := self._located()) is not None and not found[0].done:  # twice, if its batch is split
            await ended(found[0])


class BatchDelivery:
    """A future for one submitted batch. Await it, or call result(), to get its BatchMetadata."""

    __slots__ = ("_batch",)

    def __init__(self, batch: Batch) -> None:
        self._batch = batch

    @property
    def count(self) -> int:
        """The number of records in the batch."""
        return self._batch.count

    @property
    def done(self) -> bool:
        """Whether the batch has been acknowledged or has failed."""
        return self._batch.done

    def __await__(self) -> Generator[Any, None, BatchMetadata]:
        yield from ended(self._batch).__await__()
        return batch_outcome(self._batch)

    def result(self) -> BatchMetadata:
        """Block until the batch is acknowledged. On an event loop, await the delivery instead."""
        _wait(self._batch)
        return batch_outcome(self._batch)

    def _failed_count(self) -> int:
        """Count the failed records. A batch with keys may have been divided, and have failed in part."""
        failed = [part for part in self._batch.leaves() if part.error is not None]
        for part in failed:
            part.mark_told(part.count)
        return sum(part.count for part in failed)


def record_outcome(batch: Batch | MixedBatch, position: int) -> RecordMetadata:
    """Return the metadata of a record whose batch has finished, or raise the batch's error."""
    if isinstance(batch, MixedBatch):
        return batch.metadata_of(position) if batch.done else record_outcome(*batch.place_of(position))
    if batch.parts is not None:
        batch, position = batch.place_of(position)
    first = batch.first
    if first is None:
        batch.mark_one_told(position)
        _raise_error(batch)
    return _record_at(first, position) if position else first


def _record_at(first: RecordMetadata, position: int) -> RecordMetadata:
    topic, partition, offset, timestamp_ms, token, raft_term, duplicate, sync_policy = first
    fields = topic, partition, offset + position, timestamp_ms, token, raft_term, duplicate, sync_policy
    return tuple.__new__(RecordMetadata, fields)  # its constructor is slow


def batch_outcome(batch: Batch) -> BatchMetadata:
    """Return the metadata of a finished batch, or raise its error."""
    batch.mark_told(batch.count)
    return batch.result or _raise_error(batch)


def _raise_error(batch: Batch) -> NoReturn:
    assert batch.error is not None
    try:  # a copy: each caller adds a traceback of its own
        raise copy(batch.error) from batch.error.cause
    except QuorumlogError as error:
        shorten(error)
        raise


def _wait(batch: Batch | MixedBatch) -> None:
    """Block the calling thread until a batch is acknowledged or has failed, and its callbacks have run."""
    if not batch.done:
        LoopThread.shared().call(ended, batch, limit=_limit_of(batch))
    if batch.callbacks is not None:
        batch.callbacks.wait()


def _limit_of(place: Batch | MixedBatch | Receipts) -> WaitLimit:
    if isinstance(place, Receipts):
        return place.inbox.limit
    return WaitLimit((place.deadline_s - time.monotonic()) * 1000, DeliveryTimeout)


def _check_home(home: object) -> asyncio.AbstractEventLoop:
    """Return the running loop. Raises ClientClosed unless it is the producer's loop, `home`."""
    loop = asyncio.get_running_loop()
    if home is not None and home is not loop:
        error = ClientClosed(
            "the producer runs on another event loop; await its deliveries on that loop",
            hint="with a blocking Client, call the delivery's result() instead",
        )
        error.outcome_unknown = True  # only the wait has failed, and the record is still being sent
        raise error
    return loop


async def ended(batch: Batch | MixedBatch) -> None:
    """Wait until a batch is acknowledged, has failed, or is split."""
    if batch.state is State.DONE:
        return
    waiter = _check_home(batch.home).create_future()
    batch.waiters.append(waiter)
    try:
        await waiter
    finally:
        if waiter in batch.waiters:  # cancelled: repeated waits leave nothing behind
            batch.waiters.remove(waiter)


def add_delivery_callback(
    on_delivery: OnDelivery, batch: Batch | MixedBatch, position: int | None, thread: CallbackThread | None
) -> None:
    """Register `on_delivery` for one record of a batch, or for all if `position` is None.

    A blocking producer passes the `thread` that runs its callbacks.
    """
    if not batch.listeners:
        batch.callbacks = thread
        tell = partial(_tell, batch)
        batch.on_done.append(tell if thread is None else partial(thread.submit, tell))
    batch.listeners.append((on_delivery, position))


def move_delivery_callbacks(mixed: MixedBatch) -> None:
    """Register the callbacks for single records of a mixed batch at the batches into which it was split."""
    listeners, mixed.listeners = mixed.listeners, []
    for on_delivery, position in listeners:
        if position is not None:
            add_delivery_callback(on_delivery, *mixed.place_of(position), mixed.callbacks)


def _tell(batch: Batch | MixedBatch) -> None:
    listeners, batch.listeners = batch.listeners, []
    # In a callback thread, sys.exit() would only skip the remaining callbacks.
    caught = Exception if batch.callbacks is None else BaseException
    for on_delivery, run in groupby(listeners, itemgetter(0)):
        # Several producers may share the function.
        with nullcontext() if batch.callbacks is None else lock_of(on_delivery):
            for listener, only in run:
                for position in range(batch.count) if only is None else (only,):
                    error, record = _told(batch, position)
                    try:
                        listener(error, record)
                    except caught:
                        log.exception(
                            "on_delivery failed for a record of %s/%s", record.topic, record.partition
                        )
                    else:
                        if error is not None and isinstance(batch, Batch):
                            _mark_heard(batch, position)


def _mark_heard(batch: Batch, position: int) -> None:
    part, at = (batch, position) if batch.parts is None else batch.place_of(position)
    if part.heard is not None:
        part.heard.add(at)


def _told(batch: Batch | MixedBatch, position: int) -> tuple[QuorumlogError | None, RecordMetadata]:
    """Return the arguments of on_delivery for a record."""
    if isinstance(batch, MixedBatch):
        return None, batch.metadata_of(position)
    part, at = (batch, position) if batch.parts is None else batch.place_of(position)
    if part.first is not None:
        return None, _record_at(part.first, at)
    return part.error, RecordMetadata(
        batch.topic, batch.partition, UNKNOWN_OFFSET, -1, NO_TOKEN, 0, False, ""
    )
