"""Relay: serves an embedded log over real gRPC and the fast wire, and fails writes according to a script."""

from __future__ import annotations

import asyncio
import threading
from collections import deque
from functools import partial
from typing import Any, NamedTuple

import grpc.aio

from quorumlog.client import QuorumlogError
from quorumlog.client.connection.endpoints import Target
from quorumlog.proto import service_pb2 as pb
from quorumlog.proto import service_pb2_grpc
from tests.support.fake_node import PINGS, Refused, _abort
from tests.support.fake_wire import FakeWire
from tests.support.local_node import TIMEOUT_S

_LOG = Target("embedded")


class Step(NamedTuple):
    """What becomes of one attempt to write."""

    is_applied: bool
    # None: no response. Without a reason, it is a bare status on gRPC, and a broken fast wire connection.
    failure: Refused | None


class Relay:
    """Each write takes the next Step of `script`. Other requests, and writes after the script, pass."""

    node_id = "n1"
    asleep = False

    def __init__(self, log: Any, *, has_wire: bool) -> None:
        self.script: deque[Step] = deque()
        self.is_stored = False  # the log has acknowledged a write
        self.is_withholding = threading.Event()  # a response
        self.arrived: list[str] = []
        self.address = ""
        self._link = log._link
        self._wire = FakeWire(self, self) if has_wire else None
        self._server = grpc.aio.server(options=PINGS)

    async def __aenter__(self) -> Relay:
        for service in pb.DESCRIPTOR.services_by_name:
            getattr(service_pb2_grpc, f"add_{service}Servicer_to_server")(self, self._server)
        self.address = f"127.0.0.1:{self._server.add_insecure_port('127.0.0.1:0')}"
        if self._wire is not None:
            await self._wire.start()
        await self._server.start()
        return self

    async def __aexit__(self, *_: object) -> None:
        if self._wire is not None:
            await self._wire.stop()
        await self._server.stop(None)

    def __getattr__(self, name: str) -> Any:
        """Return the servicer method `name`."""
        if name in ("ProduceStream", "FetchStream", "Join"):
            return partial(self._both_ways, name)
        return self._call

    async def _call(self, request: Any, context: Any) -> Any:
        step = self._step_for(request)
        try:
            if step is None or step.is_applied:
                response = (await self._link.call(_LOG, request, TIMEOUT_S)).message
                self.is_stored |= _is_write(request)
        except QuorumlogError as error:
            await _abort(context, Refused(error.code, grpc.StatusCode.ABORTED, **error.metadata))
        if step is not None:
            await self._end(step, context)
        if isinstance(response, pb.StatusResponse):
            self._advertise(response)
        return response

    async def _both_ways(self, name: str, requests: Any, context: Any) -> Any:
        link = self._link
        opens = {"ProduceStream": link.open_produce, "FetchStream": link.open_fetch, "Join": link.open_join}
        stream = opens[name](_LOG)
        responses: asyncio.Queue[tuple[Any, Step | None]] = asyncio.Queue()
        writes: deque[Step | None] = deque()  # that await the log's response

        async def pass_requests() -> None:
            async for request in requests:
                step = self._step_for(request)
                if step is not None and not step.is_applied:
                    responses.put_nowait((_response_to(request), step))
                    continue
                if _is_write(request):
                    writes.append(step)
                await stream.write(request.SerializeToString())

        async def pass_responses() -> None:
            while (response := await stream.read()) is not None:
                is_result = bool(writes) and (result := _result_in(response)) is not None
                self.is_stored |= is_result and not result.HasField("failure")
                responses.put_nowait((response, writes.popleft() if is_result else None))
            responses.put_nowait((None, None))

        tasks = [asyncio.create_task(each()) for each in (pass_requests, pass_responses)]
        try:
            await context.send_initial_metadata((("x-accepted", "1"),))
            while (item := await responses.get())[0] is not None:
                response, step = item
                if step is not None and step.failure is not None and step.failure.reason:
                    _result_in(response).failure.CopyFrom(step.failure.failure())
                elif step is not None:
                    await self._end(step, context)
                yield response
        finally:
            for task in tasks:
                task.cancel()
            stream.cancel()
            await asyncio.gather(*tasks, return_exceptions=True)

    def _step_for(self, request: Any) -> Step | None:
        return self.script.popleft() if self.script and _is_write(request) else None

    async def _end(self, step: Step, context: Any) -> None:
        if step.failure is not None:
            await _abort(context, step.failure)
        self.is_withholding.set()
        await asyncio.Event().wait()

    def _advertise(self, status: pb.StatusResponse) -> None:
        wire = "" if self._wire is None else self._wire.address
        for node in status.nodes:
            node.client_address, node.wire_address = self.address, wire
            if self._wire is not None:
                self._wire.node_id = node.node_id
        for member in status.addresses:
            member.client, member.wire = self.address, wire


def _is_write(request: Any) -> bool:
    if isinstance(request, pb.MemberMessage):
        is_commit = request.HasField("commit") and not request.commit.release
        return is_commit or any(each.runs for each in request.settle.jobs)
    return isinstance(request, pb.ProduceRequest | pb.TransactRequest | pb.CreateTopicRequest)


def _response_to(request: Any) -> Any:
    if isinstance(request, pb.ProduceRequest):
        return pb.ProduceResponse(correlation=request.correlation, results=[{}])
    if request.HasField("commit"):
        return pb.GroupMessage(committed={"number": request.commit.number})
    return pb.GroupMessage(settled={"number": request.settle.number})


def _result_in(response: Any) -> Any:
    """Return the part of a stream's response that can report a write's failure, or None."""
    if isinstance(response, pb.ProduceResponse):
        return response.results[0]
    return next(
        (getattr(response, each) for each in ("committed", "settled") if response.HasField(each)), None
    )
