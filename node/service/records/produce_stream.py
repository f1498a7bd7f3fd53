"""Records/ProduceStream: stores a stream's requests in their order, and responds to each.

Only one group of a stream is replicated at a time. If two overlapped, the second could be stored although the
first was refused. Without `pipelined`, every request is a group, and is read after the previous response.
"""

from __future__ import annotations

import asyncio
from collections.abc import AsyncIterator, Awaitable, Callable, Sequence
from contextlib import asynccontextmanager
from functools import partial
from itertools import islice
from typing import Final, TypeAlias

from quorumlog.node.base.refusal import Refusal, shutting_down
from quorumlog.node.config.node_config import Limits
from quorumlog.node.raft_group.raft_group import RaftGroup
from quorumlog.node.requests.admission import Admission, Route
from quorumlog.node.requests.call import StreamCall, deadline_of, handles, parse
from quorumlog.node.requests.message_groups import split_at_large
from quorumlog.node.requests.read_ahead import ReadAhead
from quorumlog.node.service.records.appender import work_us
from quorumlog.node.service.records.delivery import BUSY_PAUSE_S, Delivery
from quorumlog.node.service.records.grouping import groups_of
from quorumlog.node.service.records.produce import RecordProduceService, without_redirects
from quorumlog.proto.methods import Method
from quorumlog.proto.reason import Reason
from quorumlog.proto.records_pb2 import ProduceRecordsRequest
from quorumlog.proto.tasks import spawn

_GROUPING_US: Final = 5  # for each request

_Respond: TypeAlias = Callable[[Sequence[bytes]], Awaitable[None]]


class RecordProduceStreams:
    """Serves the streams that callers have opened on this node, whether it leads or not."""

    def __init__(
        self, raft_group: RaftGroup, service: RecordProduceService, limits: Limits, admission: Admission
    ) -> None:
        self._raft_group = raft_group
        self._service = service
        self._admission = admission
        self._timeout_s = limits.produce_timeout_s
        self._conversions = raft_group.conversions.writes
        self._waits: set[asyncio.Timeout] = set()
        self._is_stopping = False

    def stop(self) -> None:
        """End all streams with SHUTTING_DOWN, each after the responses to its group in flight."""
        self._is_stopping = True
        while self._waits:
            self._waits.pop().reschedule(0)

    @handles(Method.RECORDS_PRODUCE_STREAM)
    async def run(self, _raw: bytes, call: StreamCall) -> None:
        """Serve a stream until the caller closes it, or a request fails."""
        self._service.begin_stream(call)
        await call.accept()
        with without_redirects(call):
            if (raw := await self._next_request(call)) is None:
                return
            async with self._conversions.permit(work_us([raw])):
                is_pipelined = (await parse(ProduceRecordsRequest, raw)).pipelined
            if is_pipelined:
                ahead = self._admission.read_ahead(call)
                ahead.add(raw)
                del raw
                await self._run_pipelined(call, ahead)
                return
            while raw is not None:
                await self._store([raw], call, partial(_write, call))
                del raw  # the memory budget no longer counts it
                raw = await self._next_request(call)

    async def _run_pipelined(self, call: StreamCall, ahead: ReadAhead) -> None:
        writer = _Writer(call, ahead)
        try:
            with ahead:
                while await self._store_next(call, ahead, writer):
                    pass
        except Exception:
            await writer.flush()
            raise
        else:
            await writer.flush()
        finally:
            writer.cancel()

    async def _next_request(self, call: StreamCall) -> bytes | None:
        async with self._unless_stopping():
            return await call.read()

    async def _store_next(self, call: StreamCall, ahead: ReadAhead, writer: _Writer) -> bool:
        """Store the requests that have arrived. Return False if there will be no more."""
        async with self._unless_stopping():
            raws = await ahead.take()
        for neighbours in split_at_large(raws):
            for group in await self._groups(neighbours):
                await self._store(group, call, writer.write)
        return bool(raws)

    async def _groups(self, raws: list[bytes]) -> list[list[bytes]]:
        if len(raws) == 1:
            return [raws]
        async with self._conversions.permit(work_us(raws)) as permit:
            await permit.spend(len(raws) * _GROUPING_US)
            rest = iter(raws)
            return [list(islice(rest, len(each))) for each in groups_of([await _parsed(raw) for raw in raws])]

    async def _store(self, group: Sequence[bytes], call: StreamCall, respond: _Respond) -> None:
        """Store a group, in as many parts as its caller's quotas require."""
        while group:
            async with self._unless_stopping():
                count, first = await self._service.admit(group, call, Route.STREAM)
            if first is None:
                await self._deliver(group[:count], call, respond)
            else:
                call.writes.stored(1)
                await respond([first])
            group = group[count:]

    async def _deliver(self, group: Sequence[bytes], call: StreamCall, respond: _Respond) -> None:
        delivery = Delivery(self._raft_group, self._service, call, group)
        while not delivery.is_done:
            deadline = deadline_of(call, self._timeout_s)
            if responses := await delivery.advance(deadline, lambda: self._is_stopping):
                await respond(responses)
            else:
                await self._pause_for_quota(call, delivery.next_size)

    async def _pause_for_quota(self, call: StreamCall, size: int) -> None:
        """Wait before asking the leader again for the stream's turn. Raises Refusal if it must end."""
        async with self._unless_stopping():
            if not self._admission.must_end_stream(size):
                await asyncio.sleep(BUSY_PAUSE_S)
        if self._admission.must_end_stream(size):
            problem = f"{call.owner} exceeded its quota, and other requests need the memory of its stream"
            raise Refusal(Reason.BUSY, problem)

    @asynccontextmanager
    async def _unless_stopping(self) -> AsyncIterator[None]:
        """Interrupt a stream's wait with SHUTTING_DOWN if the node stops."""
        if self._is_stopping:
            raise shutting_down()
        wait = asyncio.timeout(None)
        try:
            async with wait:
                self._waits.add(wait)
                yield
        except TimeoutError:
            raise shutting_down() from None
        finally:
            self._waits.discard(wait)


class _Writer:
    """Writes one group's responses while the next group is replicated."""

    def __init__(self, call: StreamCall, ahead: ReadAhead) -> None:
        self._call = call
        self._ahead = ahead
        self._task: asyncio.Task[None] | None = None

    async def write(self, responses: Sequence[bytes]) -> None:
        """Wait for the earlier responses, and begin to write these."""
        await self.flush()
        if len(responses) == 1:  # a task would only delay it
            await self._write(responses)
        else:
            self._task = spawn(self._write(responses))

    async def flush(self) -> None:
        """Wait until all responses are written, or raise why they cannot be."""
        task, self._task = self._task, None
        if task is not None:
            await task

    def cancel(self) -> None:
        if self._task is not None and not self._task.cancel() and not self._task.cancelled():
            self._task.exception()  # the call has ended, so nobody needs it

    async def _write(self, responses: Sequence[bytes]) -> None:
        try:
            await _write(self._call, responses)
        except BaseException:
            self._ahead.abandon()
            raise
        self._ahead.answered(len(responses))


async def _write(call: StreamCall, responses: Sequence[bytes]) -> None:
    for response in responses:
        await call.write(response)
        call.writes.responded()


async def _parsed(raw: bytes) -> ProduceRecordsRequest:
    """Parse a request. A malformed one counts as empty, so it is sent alone, and the leader refuses it."""
    try:
        return await parse(ProduceRecordsRequest, raw)
    except Refusal:
        return ProduceRecordsRequest()
