"""Inbox: the blocking producer accepts records in the caller's thread, and the event loop collects them.

    caller's thread:  check, serialize, append to `_entries`  ->  event loop:  drain() into ProducerCore

A record that would have to wait, for buffer space or for its topic's metadata, takes AsyncProducer's path on
the event loop instead, and the caller blocks.
"""

from __future__ import annotations

import asyncio
import threading
import time
from collections import Counter
from contextvars import Context, copy_context
from typing import Any, Final, TypeAlias

from quorumlog.client.base.errors import ClientClosed
from quorumlog.client.base.loop_thread import LoopThread
from quorumlog.client.base.metadata import RecordMetadata
from quorumlog.client.producer.batch import Batch
from quorumlog.client.producer.deliveries import Delivery, OnDelivery, record_outcome
from quorumlog.client.producer.outgoing import CheckedRecord
from quorumlog.client.producer.producer import AsyncProducer

# While records keep coming, the loop polls at this interval and callers do not wake it: a wake-up costs as
# much as ten records.
_POLL_S: Final = 0.001


class _Blocked:
    """A thread that waits in send(). See Waiter."""

    __slots__ = ("ended", "outcome", "position")

    def __init__(self) -> None:
        self.ended = threading.Lock()
        self.ended.acquire()
        self.outcome: RecordMetadata | Batch | None = None
        self.position = 0

    def done(self) -> bool:
        return self.outcome is not None

    def set_result(self, outcome: RecordMetadata | Batch) -> None:
        self.outcome = outcome
        self.ended.release()


# Who gets the outcome; the topic, the record, its size and the topic's partition count; when it was accepted;
# the caller's callback; and the caller's context, if it is traced.
_Entry: TypeAlias = tuple[
    Delivery | _Blocked, str, CheckedRecord, int, int, float, OnDelivery | None, Context | None
]


class Inbox:
    """Invariants:

    - One list append accepts a record, so an interrupted caller has either accepted it or not.
    - Callers change only `_entries`, `_size` and `_is_polled`. They never change the producer's state.
    - The producer calls drain() before it accepts another record, flushes or closes, which keeps the order.
    - An entry leaves `_entries` only after the core has it, so a record is never in neither.
    """

    done = False  # see Undrained

    def __init__(self, thread: LoopThread, producer: AsyncProducer[Any, Any]) -> None:
        self.home = thread.loop
        self._thread = thread
        self._producer = producer
        self._entries: list[_Entry] = []
        self._size = 0  # of the entries, as the buffer counts them; may be off by one record for each thread
        self._is_polled = False  # _poll() is scheduled

    def __len__(self) -> int:
        return len(self._entries)

    def topics(self) -> Counter[str]:
        """Return the number of records for each topic."""
        return Counter(entry[1] for entry in self._entries[:])

    # In a caller's thread.

    def submit(self, topic: str, record: CheckedRecord, on_delivery: OnDelivery | None) -> Delivery:
        """Accept a record; block while the buffer is full."""
        delivery = Delivery(self, 0)
        entry = self._entry(delivery, topic, record, on_delivery)
        if entry is None:
            return self._thread.call(self._submit_on_loop, topic, record, on_delivery)
        try:
            self._entries.append(entry)
            if not self._is_polled:
                self._is_polled = True
                self.home.call_soon_threadsafe(self._poll)
        except BaseException:  # Ctrl-C: the record may be accepted, and the loop not woken
            self._is_polled = False
            self._thread.call_soon(self.drain)
            raise
        if self._producer._is_closing:  # its flush may have missed the record
            delivery.result()
        return delivery

    def send(self, topic: str, record: CheckedRecord) -> RecordMetadata:
        """Accept a record and block until it is acknowledged."""
        blocked = _Blocked()
        entry = self._entry(blocked, topic, record, None)
        if entry is None:
            return self._thread.call(self._send_on_loop, topic, record)
        try:
            self._entries.append(entry)
            self.home.call_soon_threadsafe(self.drain)
        except BaseException:  # as in submit()
            self._thread.call_soon(self.drain)
            raise
        self._thread.wait_for(blocked.ended)
        outcome = blocked.outcome
        assert outcome is not None
        return record_outcome(outcome, blocked.position) if isinstance(outcome, Batch) else outcome

    def settle(self) -> None:
        """Block until the core has all records that were accepted so far, if this thread may block."""
        if self._entries and self._thread.may_block:
            self._thread.call(self._drain_on_loop)

    def _entry(
        self, caller: Delivery | _Blocked, topic: str, record: CheckedRecord, on_delivery: OnDelivery | None
    ) -> _Entry | None:
        """Return the entry for a record; None if the loop has to decide. Raises if the record is invalid."""
        producer = self._producer
        if producer._inbox is not self or (admitted := producer._admit(topic, record, self._size)) is None:
            return None
        record, size, count = admitted
        context = None if producer._connection.tracing is None else copy_context()
        self._size += size
        return caller, topic, record, size, count, time.monotonic(), on_delivery, context

    # On the event loop.

    def drain(self) -> None:
        """Move the records into the producer's core, and have them sent."""
        size, entries = self._size, self._entries[:]
        if not entries:
            self._size -= size  # of a caller that was interrupted before it appended
            return
        producer = self._producer
        is_open = not producer._closed and producer._core.fatal is None  # it was, when the callers looked
        try:
            if len(entries) == 1 and is_open and self._sent_now(entries[0]):
                return
            self._place(entries)
        finally:
            del self._entries[: len(entries)]
            self._size -= size
        if is_open:
            producer._sender.wake()
        else:
            producer._core.fail_all(producer._core.fatal or ClientClosed("the producer was closed"))

    def _sent_now(self, entry: _Entry) -> bool:
        """Send the record at once if its caller waits for it."""
        caller, topic, record, size, count, began_s, _, context = entry
        if not isinstance(caller, _Blocked):
            return False
        send, given = self._producer._send_now, (topic, record, size, count, began_s, caller)
        try:
            caller.position = send(*given) if context is None else context.run(send, *given)
        except Exception as bug:  # noqa: BLE001 - the caller raises it
            caller.set_result(self._producer._core.failed_batch(topic, bug))
        return True

    def _place(self, entries: list[_Entry]) -> None:
        place = self._producer._place
        for caller, topic, record, size, count, began_s, on_delivery, context in entries:
            try:
                if context is None:
                    batch, position = place(topic, record, size, count, began_s, on_delivery)
                else:
                    batch, position = context.run(place, topic, record, size, count, began_s, on_delivery)
            except Exception as bug:  # noqa: BLE001 - its delivery and flush() report it
                batch, position = self._producer._core.failed_batch(topic, bug), 0
            if isinstance(caller, Delivery):
                caller._position = position
                caller._batch = batch  # last: other threads read it
            elif batch.done:
                caller.set_result(batch)
            else:
                caller.position = position
                batch.waiters.append(caller)

    def _poll(self) -> None:
        if self._entries:
            asyncio.get_running_loop().call_later(_POLL_S, self._poll)
        else:
            self._is_polled = False  # before the drain: whoever appends after it wakes the loop
        self.drain()

    async def _drain_on_loop(self) -> None:
        self.drain()

    async def _submit_on_loop(
        self, topic: str, record: CheckedRecord, on_delivery: OnDelivery | None
    ) -> Delivery:
        self._attach()
        delivery = await self._producer._submit(topic, record, on_delivery)
        self._producer._sender.wake()
        return delivery

    async def _send_on_loop(self, topic: str, record: CheckedRecord) -> RecordMetadata:
        self._attach()
        return await self._producer._send(topic, record)

    def _attach(self) -> None:
        """Let callers use this inbox until the producer closes, which also ends the reference cycle."""
        self._producer._check_open()
        self._producer._inbox = self
