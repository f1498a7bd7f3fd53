"""Runs each request from admission to response, for gRPC, the fast wire, HTTP and the embedded log alike.

A call is admitted, authorized, scheduled and throttled. Then its handler runs, and the response or the
refusal is sent. At the end its resources are released and it is counted.
"""

from __future__ import annotations

from collections import Counter, defaultdict
from dataclasses import dataclass
from time import perf_counter
from typing import Protocol

from quorumlog.node.base.refusal import Refusal, shutting_down
from quorumlog.node.base.session_tokens import check_cluster_id
from quorumlog.node.machine.result import Refused
from quorumlog.node.raft_group.raft_group import RaftGroup
from quorumlog.node.requests.admission import Admission
from quorumlog.node.requests.call import Call, Handler
from quorumlog.node.requests.external import ExternalView
from quorumlog.node.requests.refusal_table import refused_at
from quorumlog.proto.methods import Method
from quorumlog.proto.reason import Reason, Status
from quorumlog.raft.base.errors import Busy
from quorumlog.raft.base.histogram import Histogram


class ListenerCall(Call, Protocol):
    """A request as a transport implements it: how to admit it, send its response or error, and clean up."""

    @property
    def is_resent(self) -> bool:
        """Whether the caller's gRPC channel has repeated this write by its retry policy."""

    def end_retries(self) -> None:
        """Tell the caller's gRPC channel not to repeat this call if it fails."""

    def admit(self, method: Method, request: bytes) -> None:
        """Raise Refusal if the node is overloaded or stopping, or the caller may not make this call."""

    async def respond(self, response: bytes | None) -> None:
        """End the call successfully; `response` is None for a stream."""

    async def refuse(self, refused: Refused) -> None:
        """Send an error response and end the call. Some transports, such as gRPC, do that by raising."""

    def close(self) -> None:
        """Release the call's resources. This is called at the end of every call, even a refused one."""


@dataclass(slots=True)
class AcceptCounts:
    """What the accept queues of one gRPC port have done with calls that no handler has seen yet."""

    cancelled: int = 0  # they had waited too long
    full: int = 0  # they took the last place. grpcio cancels the calls that find none, and does not tell


class CallMetrics:
    """Call metrics, by the label of the method and the status code."""

    def __init__(self) -> None:
        self.durations: defaultdict[tuple[str, str], Histogram] = defaultdict(Histogram)  # of unary calls
        self.open_streams: Counter[str] = Counter()
        self.ended_streams: Counter[tuple[str, str]] = Counter()
        self.accepting: list[AcceptCounts] = []  # of each gRPC port


class CallRunner:
    """Runs the requests of all transports: admits and throttles each, calls its handler, records metrics."""

    def __init__(
        self,
        raft_group: RaftGroup,
        cluster: str,
        handlers: dict[Method, Handler],
        admission: Admission,
    ) -> None:
        self.handlers = handlers
        self.admission = admission
        self.scheduler = admission.scheduler
        self.calls = CallMetrics()
        self.is_open = True  # until the node stops
        self._consensus = raft_group.consensus
        self._machine = raft_group.machine
        self._cluster = cluster

    @property
    def node_id(self) -> str:
        return self._consensus.node_id

    async def run(
        self,
        method: Method,
        request: bytes,
        call: ListenerCall,
        view: ExternalView | None = None,
        handler: Handler | None = None,
    ) -> bytes | None:
        """Run a call to its end, and return its response if it is unary. `view` is an external port's.

        `handler` replaces the method's own, for a listener that combines several reads in one stream.
        """
        handler = handler or self.handlers[method]
        began_s, code = perf_counter(), "CANCELLED"  # unless it ends otherwise, the caller disconnected
        if method.is_stream:
            self.calls.open_streams[method.label] += 1
        try:
            call.admit(method, request)
            try:
                await self.admission.admit_call(method, call)
            except Refusal:
                if method is Method.RECORDS_PRODUCE:  # only its handler knows if a channel may repeat it
                    call.end_retries()
                raise
            if view is None:
                response = await handler(request, call)
            else:
                response = await view.handle(method, handler, request, call)
            await call.respond(response)
            code = "OK"
        except Exception as error:  # noqa: BLE001 - the boundary: refused_at knows each, or logs it
            refused, response = refused_at(self._machine, error), None
            if isinstance(error, Busy):  # one of Raft's queues is full
                refused = self.scheduler.shed(refused.message).refused
            refused = call.writes.verdict(refused)
            code = Status(refused.reason.status).name
            await call.refuse(refused if view is None else view.refused(refused))
        finally:
            call.close()
            if method.is_stream:
                self.calls.open_streams[method.label] -= 1
                self.calls.ended_streams[method.label, code] += 1
            else:
                self.calls.durations[method.label, code].add(perf_counter() - began_s)
        return response

    def admit(
        self,
        cluster: str | bytes | None = None,
        cluster_id: str | bytes | None = None,
        *,
        while_stopping: bool = False,
        method: Method | None = None,
    ) -> None:
        """Bring the state machine up to the commit index, and check that this node can accept a request.

        Raises Refusal if the client expects another cluster name or id, or if the node is stopping. The Kafka
        and HTTP listeners still respond during shutdown, and pass `while_stopping` to skip that check.
        """
        self._consensus.catch_up()
        if not (self.is_open or while_stopping):
            raise shutting_down()
        if cluster not in (None, self._cluster):
            problem = f"cluster: expected {cluster!r}, but this node belongs to {self._cluster!r}"
            raise Refusal(Reason.WRONG_CLUSTER, problem, cluster=self._cluster)
        if cluster_id is not None and cluster_id != self._machine.birth_id:
            must_know = method not in (None, Method.STATUS)  # these serve no data
            check_cluster_id(self._consensus, cluster_id, must_know=must_know, cluster=self._cluster)

    def leader(self, view: ExternalView | None = None) -> tuple[str, str] | None:
        """Return the leader's id and client address, if this node knows them."""
        consensus = self._consensus
        address = consensus.leader_client_address
        if address is None:
            return None
        leader_id = consensus.leader_id or ""
        return leader_id, address if view is None else view.address(leader_id, address)
