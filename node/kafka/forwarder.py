"""Forwards writes with acks=0 to the leader.

Such a producer gets no response that could redirect it, and never retries. So after a leadership transfer it
keeps writing to the former leader until its next metadata refresh, and a refusal would lose those records.
"""

from __future__ import annotations

import asyncio
from collections import deque
from collections.abc import Callable
from itertools import islice
from typing import TYPE_CHECKING, Final, TypeAlias

from quorumlog.node.requests.refusal_table import refused_for
from quorumlog.proto import service_pb2
from quorumlog.proto.methods import Method
from quorumlog.proto.protocol import MIB, PRODUCE_BATCHES_MAX
from quorumlog.proto.reason import Reason
from quorumlog.proto.tasks import spawn

if TYPE_CHECKING:
    from quorumlog.node.kafka.call import KafkaCall

_Done: TypeAlias = Callable[[str | None], None]

_REQUEST_BYTES: Final = MIB
_LEADER_CHANGED: Final = Reason.NOT_LEADER.value, Reason.NO_LEADER.value, Reason.DROPPED.value


class Forwarder:
    """Forwards one connection's batches, one request at a time, so that they keep their order."""

    def __init__(self) -> None:
        self._queue: deque[tuple[service_pb2.TopicBatch, int, _Done]] = deque()
        self._queued_bytes = 0
        self._task: asyncio.Task[None] | None = None

    @property
    def is_busy(self) -> bool:
        """Whether batches are in flight. Later ones must then follow them, even if this node leads again."""
        return self._task is not None

    async def wait_for_capacity(self) -> None:
        """If a whole request is queued, wait until the queue is empty."""
        if self._task is not None and self._queued_bytes >= _REQUEST_BYTES:
            await asyncio.wait([self._task])

    def add(self, call: KafkaCall, topic: str, partition: int, batch: bytes, done: _Done) -> None:
        """Queue a whole Kafka batch. `done` gets None once it is appended, or else the error's text."""
        forwarded = service_pb2.TopicBatch(topic=topic, partition=partition, body=batch, is_kafka=True)
        self._queue.append((forwarded, len(batch), done))
        self._queued_bytes += len(batch)
        if self._task is None:
            self._task = spawn(self._forward_all(call))

    async def _forward_all(self, call: KafkaCall) -> None:
        try:
            while self._queue:
                await self._forward(call)
        finally:
            self._task = None

    async def _forward(self, call: KafkaCall) -> None:
        request, total = service_pb2.ProduceRequest(), 0
        for batch, size, _ in islice(self._queue, PRODUCE_BATCHES_MAX):
            request.batches.append(batch)
            if (total := total + size) >= _REQUEST_BYTES:
                break
        try:
            response = await call.native(Method.PRODUCE, request, service_pb2.ProduceResponse)
        except Exception as error:  # noqa: BLE001 - every batch must get an outcome
            problem = refused_for(error).message
            for _ in request.batches:
                self._finish_first(problem)
            return
        results = list(response.results)
        while (
            results and results[-1].failure.reason in _LEADER_CHANGED
        ):  # these stay queued for the next leader
            results.pop()
        for each in results:
            self._finish_first(each.failure.message if each.HasField("failure") else None)

    def _finish_first(self, problem: str | None) -> None:
        _, size, done = self._queue.popleft()
        self._queued_bytes -= size
        done(problem)
