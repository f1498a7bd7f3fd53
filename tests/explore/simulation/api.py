"""Calls from clients to nodes: what gRPC carries, with the same coroutines of the services at the other end.

A call takes time each way, gets lost with the connection or the node, may be answered after its caller has
given up, and is cancelled at the node when the caller hangs up. Errors come back as the client knows them,
made by the node's own table of reasons.
"""

from __future__ import annotations

import asyncio
from collections import Counter
from collections.abc import Callable, Container, Coroutine
from contextlib import nullcontext
from typing import TYPE_CHECKING, Any, Final

import grpc
import grpc.aio

from quorumlog.client.base import errors
from quorumlog.client.base.errors import Attempt, QuorumlogError
from quorumlog.client.connection.link import refusal
from quorumlog.node.grpc.status import status_for
from quorumlog.node.machine.result import Refused
from quorumlog.node.peers.channels import ChannelLease
from quorumlog.node.requests.call import ANYONE, Handler, without_margin
from quorumlog.node.requests.outcomes import Writes
from quorumlog.node.requests.refusal_table import failure_for, refused_for
from quorumlog.proto.methods import BY_PATH, Method
from tests.explore.simulation.loop import SimulatedLoop

if TYPE_CHECKING:
    from tests.explore.simulation.cluster import Cluster
    from tests.explore.simulation.network import NodeLoop
    from tests.explore.simulation.node import Node

SHARE_BYTES: Final = 8 * 1024 * 1024  # of one response
SILENCE_S: Final = 3.0  # of a cut connection, until keepalive gives it up

Answer = tuple[bytes | QuorumlogError | None, tuple[str, str] | None]  # None: the stream ended; and who leads

ACCEPTED: Final = b"accepted"  # no response: a node takes a stream


METHODS: Final = {method.label: method for method in Method}


def label_of(path: str) -> str:
    """Return the name of a gRPC method within the simulation. The services Log and Records share names."""
    return BY_PATH[path].label if path in BY_PATH else path.rpartition("/")[2]


class SimulatedCall:
    """The node's side of a call: what its services ask of a listener."""

    caller: Final = ANYONE

    def __init__(self, open_call: OpenCall, timeout_s: float | None, *, no_forward: bool) -> None:
        self._call = open_call
        self._deadline = None if timeout_s is None else open_call.now + timeout_s
        self.may_forward = not no_forward
        self.writes = Writes()
        self.owner = f"client {id(open_call)}"  # each stream takes its turns
        self.requests: asyncio.Queue[bytes] | None = None
        self._take = None

    def time_left_s(self, default_s: float) -> float:
        """See Call."""
        if self._deadline is None:
            return default_s
        return min(without_margin(max(0.0, self._deadline - self._call.now)), default_s)

    def share(self) -> int:
        """See Call."""
        return SHARE_BYTES

    async def reserve(self, size: int) -> None:
        """See Call: there is always room."""

    async def accept(self) -> None:
        """See StreamCall."""
        self._call.accept()

    async def read(self) -> bytes:
        """See StreamCall."""
        assert self.requests is not None
        return await self.requests.get()

    def offer_to(self, take):
        """See StreamCall. Half of the calls do without, as those of gRPC do."""
        if self._call._calls.cluster.random.random() < 0.5:
            self._take = take

    def try_write(self, message):
        """See StreamCall."""
        self._call.answer(message)
        return True

    def arrived(self, raw):
        is_awaited = self.requests.empty() and any(not each.done() for each in self.requests._getters)
        if not (is_awaited and self._take is not None and self._take(raw)):
            self.requests.put_nowait(raw)

    async def write(self, message: bytes) -> None:
        """See StreamCall."""
        self._call.answer(message)


class OpenCall:
    """One call under way; for a stream, many messages each way.

    - Messages of each direction arrive in order.
    - After its end, from whichever side, nothing arrives any more.
    """

    def __init__(
        self,
        calls: Calls,
        loop: SimulatedLoop,
        node: Node,
        method: str,
        raw: bytes,
        timeout_s: float | None,
        *,
        no_forward: bool,
        origin: str = "",
    ) -> None:
        self.node = node
        self.refused: Refused | None = None  # why it failed, as the node said it
        self.life = node.life
        self.ended = False
        self.arrived: asyncio.Queue[Answer] = asyncio.Queue()  # at the client
        self.decided = asyncio.Event()  # the client knows whether the node takes the stream
        self.is_accepted = False
        self._calls = calls
        self._origin = origin  # the name of a node, or of an observer; empty: a program's call
        self._loop = loop
        self._method = method
        self._context = SimulatedCall(self, timeout_s, no_forward=no_forward)
        self._severed = False
        self._task: asyncio.Task[None] | None = None
        self._last_request = self._last_answer = 0.0
        self._is_stream = method == "Pipeline" or (method in METHODS and METHODS[method].is_stream)
        self._to_node(self._begin, raw)

    @property
    def now(self) -> float:
        return self._calls.cluster.events.now

    # The client's side

    def send(self, raw: bytes) -> None:
        """Another message of a stream."""
        self._to_node(self._request, raw)

    def cancel(self) -> None:
        """The client hangs up."""
        if not self.ended:
            self.ended = True
            self._to_node(self._hang_up)

    # The node's side

    def accept(self) -> None:
        self._to_client((ACCEPTED, None))

    def answer(self, message: bytes) -> None:
        self._to_client((message, self._calls.leader_of(self.node)))

    def _begin(self, raw: bytes) -> None:
        node = self.node
        if not node.running:
            self._to_client((_refused(node), None))
            return
        if self not in self._calls.open_at(node):
            return  # the connection broke while the process was paused
        self._context.requests = asyncio.Queue()
        self._task = node.loop.create_task(self._serve(self._handler(node.process), raw))

    def _handler(self, process) -> Handler:
        if self._method == "Pipeline":
            return lambda _, stream: process.pipelines.serve(stream, None)
        return process.handler(self._method)

    async def _serve(self, handler: Handler, raw: bytes) -> None:
        answer: bytes | QuorumlogError | None
        try:
            answer = await handler(raw, self._context)
        except Exception as error:  # noqa: BLE001 (the table knows it, or it is a violation)
            refused = self.refused = refused_for(error)
            if refused.reason.value == "INTERNAL":
                self._calls.cluster.fail_with(self.node, error)
            failure = failure_for(refused)
            answer = refusal(failure.reason, failure.message, failure.metadata, _address(self.node))
        self._calls.open_at(self.node).remove(self)
        self._to_client((answer, self._calls.leader_of(self.node)))

    def _request(self, raw: bytes) -> None:
        if self._context.requests is not None:
            self._context.arrived(raw)

    def _hang_up(self) -> None:
        if self._task is not None and not self._task.done():
            self._task.cancel()
            open_calls = self._calls.open_at(self.node)
            if self in open_calls:
                open_calls.remove(self)

    # The way

    def _to_node(self, step: Callable[..., None], *args: Any) -> None:
        calls = self._calls
        arrival = max(self.now + self._delay(*args), self._last_request)
        self._last_request = arrival
        calls.cluster.events.at(arrival, None, self._at_node, step, args)

    def _at_node(self, step: Callable[..., None], args: tuple[Any, ...]) -> None:
        """Bytes reach the machine; the process there may be another one by now, paused, or none."""
        node = self.node
        if self._is_severed():
            return
        if not node.powered:
            self.sever()
            return
        if self.life != node.life or not node.running or self._is_in(self._calls.resetting):
            self._to_client((_refused(node), None))
            return
        if step == self._begin:
            self._calls.open_at(node).append(self)
        self._calls.cluster.events.at(self.now, node.loop, step, *args)

    def _to_client(self, answer: Answer) -> None:
        if self.node.name in self._calls.muted or self._is_in(self._calls.unheard):
            self.sever()
        if self._is_severed():
            return
        arrival = max(self.now + self._delay(answer[0]), self._last_answer)
        self._last_answer = arrival
        self._calls.cluster.events.at(arrival, self._loop, self._at_client, answer)

    def _at_client(self, answer: Answer) -> None:
        if answer[0] is ACCEPTED:
            self.is_accepted = True
            self.decided.set()
        elif not self.ended:
            self.decided.set()
            self.ended = not self._is_stream or not isinstance(answer[0], bytes)
            self.arrived.put_nowait(answer)

    def _is_in(self, names: Container[str]) -> bool:
        """Does a fault between programs and these nodes apply to this call?"""
        return not self._origin and self.node.name in names

    def _delay(self, message: object = None) -> float:
        delay_s = self._calls.delay()
        if self._is_in(self._calls.slow):
            more_s, bytes_per_s = self._calls.slow[self.node.name]
            delay_s += more_s + (len(message) / bytes_per_s if isinstance(message, bytes) else 0)
        return delay_s

    def _is_severed(self) -> bool:
        """Is the line cut, or was it? Lost messages leave a gap, so nothing may come after it."""
        if self._is_cut():
            self.sever()
        return self._severed

    def sever(self) -> None:
        """Nothing arrives any more, in neither direction; the client notices it late."""
        if not self._severed:
            self._severed = True
            self._calls.cluster.events.after(SILENCE_S, self.broken)

    def _is_cut(self) -> bool:
        if not self._origin:
            return self.node.name in self._calls.cut
        return self._calls.cluster.network.is_cut(self._origin, self.node.name)

    def broken(self) -> None:
        """The node's process is gone, and its kernel says so; or the connection broke."""
        answer = _lost(self.node), None
        if self._severed:
            self._calls.cluster.events.at(self.now, self._loop, self._at_client, answer)
        else:
            self._to_client(answer)


class Relaying:
    """A stream that a node relays to another: what grpc.aio gives for stream_stream."""

    def __init__(self, open_call: OpenCall) -> None:
        self._call = open_call

    async def write(self, raw: bytes) -> None:
        self._call.send(raw)

    async def done_writing(self) -> None:
        """The caller has no more to say. (The simulated producer never ends its stream so.)"""

    async def read(self) -> object:
        answer, _ = await self._call.arrived.get()
        if isinstance(answer, QuorumlogError):
            raise rpc_error(self._call, answer)
        return answer

    def __aiter__(self) -> Relaying:
        return self

    async def __anext__(self) -> object:
        if (message := await self.read()) is None:
            raise StopAsyncIteration
        return message

    def add_done_callback(self, callback) -> None:
        """Never calls it: a simulated write is never in flight when the stream ends."""

    def done(self) -> bool:
        return self._call.ended

    def cancel(self) -> None:
        self._call.cancel()


class Channel:
    """A connection of one node to another's services: as much of grpc.aio.Channel as routing uses."""

    def __init__(self, calls: Calls, loop: NodeLoop, address: str) -> None:
        self._calls = calls
        self._loop = loop
        self._address = address

    def get_state(self) -> grpc.ChannelConnectivity:
        return grpc.ChannelConnectivity.READY

    def unary_unary(self, method: str) -> Callable[..., Coroutine[Any, Any, bytes]]:
        async def call(raw: bytes, timeout: float, metadata: object = None) -> bytes:
            open_call = self._begin(method, raw, timeout)
            try:
                async with asyncio.timeout(timeout):
                    answer, _ = await open_call.arrived.get()
            except TimeoutError:
                raise rpc_error(open_call, errors.OutcomeUnknown("request timed out")) from None
            finally:
                open_call.cancel()
            if isinstance(answer, QuorumlogError):
                raise rpc_error(open_call, answer)
            assert answer is not None
            return answer

        return call

    def stream_stream(self, method: str) -> Callable[..., Relaying]:
        def call(timeout: float | None = None, metadata: object = None) -> Relaying:
            return Relaying(self._begin(method, b"", timeout))

        return call

    def unary_stream(self, method: str) -> Callable[..., Relaying]:
        def call(raw: bytes, timeout: float | None = None, metadata: object = None) -> Relaying:
            return Relaying(self._begin(method, raw, timeout))

        return call

    def _begin(self, method: str, raw: bytes, timeout_s: float | None) -> OpenCall:
        origin = self._loop.node.name
        return self._calls.begin(self._loop, self._address, label_of(method), raw, timeout_s, origin=origin)


class Channels:
    """node.channels.Channels of one node."""

    def __init__(self, calls: Calls, loop: NodeLoop) -> None:
        self._calls = calls
        self._loop = loop
        self._lent: Counter[Any] = Counter()
        self._by_address: dict[str, Channel] = {}

    async def to(self, address: str, timeout_s: float | None) -> Channel:
        """See node.channels."""
        return self.to_known(address)

    def to_known(self, address: str) -> Channel:
        """See node.channels."""
        return self._by_address.setdefault(address, Channel(self._calls, self._loop, address))

    async def open(self, address, timeout_s):
        """See node.channels."""
        return nullcontext(self.to_known(address))

    async def ready(self, address: str, timeout_s: float) -> Channel | None:
        """See node.channels."""
        cluster = self._calls.cluster
        name = address.partition(":")[0]
        await asyncio.sleep(0.001)
        if not cluster.nodes[name].running or cluster.network.is_cut(self._loop.node.name, name):
            await asyncio.sleep(max(0.0, timeout_s))
            return None
        return self.to_known(address)

    async def lend(self, address: str, timeout_s: float) -> ChannelLease | None:
        """See node.channels."""
        channel: Any = await self.ready(address, timeout_s)
        return ChannelLease(channel, self._lent) if channel is not None else None

    async def close(self) -> None:
        """See node.channels."""


def rpc_error(open_call: OpenCall, error: QuorumlogError) -> grpc.aio.AioRpcError:
    """What grpc.aio raises for a call that ended so."""
    nothing = grpc.aio.Metadata()
    refused = open_call.refused
    if refused is None:  # no node's response: gRPC's own
        code = grpc.StatusCode.UNAVAILABLE
        if isinstance(error, errors.OutcomeUnknown):
            code = grpc.StatusCode.DEADLINE_EXCEEDED
        return grpc.aio.AioRpcError(code, nothing, nothing, error.message)
    code, message, metadata = status_for(refused)
    return grpc.aio.AioRpcError(code, nothing, grpc.aio.Metadata(*metadata), message)


class Calls:
    """All calls between clients and nodes."""

    def __init__(self, cluster: Cluster) -> None:
        self.cluster = cluster
        self.cut: set[str] = set()  # nodes that clients do not reach
        self.muted: set[str] = set()  # nodes whose responses are lost, each with its connection
        # Further faults between programs and nodes, which spare the calls between nodes:
        self.resetting: set[str] = set()  # nodes that refuse their connections
        self.unheard: set[str] = set()  # nodes whose responses are lost
        self.slow: dict[str, tuple[float, float]] = {}  # by node: more seconds, and bytes per second
        self._open: dict[str, list[OpenCall]] = {name: [] for name in cluster.names}

    def heal(self) -> None:
        for faults in (self.cut, self.muted, self.resetting, self.unheard, self.slow):
            faults.clear()

    def delay(self) -> float:
        return self.cluster.draw(self.cluster.conditions.network_delay)

    def open_at(self, node: Node) -> list[OpenCall]:
        return self._open.setdefault(node.name, [])

    def of_programs_at(self, node: Node) -> list[OpenCall]:
        """Return the open native calls of programs, without those of other nodes."""
        return [each for each in self.open_at(node) if isinstance(each, OpenCall) and not each._origin]

    def begin(
        self,
        loop: SimulatedLoop,
        address: str,
        method: str,
        raw: bytes = b"",
        timeout_s: float | None = None,
        *,
        no_forward: bool = True,
        origin: str = "",
    ) -> OpenCall:
        """Begin a call to the node at `host:port`."""
        node = self.cluster.nodes[address.partition(":")[0]]
        return OpenCall(self, loop, node, method, raw, timeout_s, no_forward=no_forward, origin=origin)

    async def unary(
        self,
        loop: SimulatedLoop,
        address: str,
        method: str,
        raw: bytes,
        timeout_s: float,
        *,
        no_forward: bool = True,
        origin: str = "",
    ) -> tuple[bytes, tuple[str, str] | None]:
        """Call once; return the answer and who leads. Raises QuorumlogError (too late: OutcomeUnknown)."""
        call = self.begin(loop, address, method, raw, timeout_s, no_forward=no_forward, origin=origin)
        try:
            async with asyncio.timeout(timeout_s):
                answer, leader = await call.arrived.get()
        except TimeoutError:
            cause = "request timed out"
            raise errors.OutcomeUnknown(cause, attempts=[Attempt(address, cause)]) from None
        finally:
            call.cancel()
        if isinstance(answer, QuorumlogError):
            raise answer
        assert answer is not None
        return answer, leader

    def leader_of(self, node: Node) -> tuple[str, str] | None:
        """Return id and client address of who leads, as the node knows it: its trailing metadata."""
        if node.process is None:
            return None
        consensus = node.process.consensus
        if consensus.leader_id is None or consensus.leader_client_address is None:
            return None
        return consensus.leader_id, consensus.leader_client_address

    def died(self, node: Node) -> None:
        """A node's process is gone. If its machine still runs, the kernel resets the connections."""
        for call in self._open.pop(node.name, []):
            if node.powered:
                call.broken()
            else:
                call.sever()

    def reset(self, node: Node) -> None:
        """All connections of clients to a node break."""
        calls = self._open.pop(node.name, [])
        for call in calls:
            call.broken()
            node.loop.call_soon(call._hang_up)


def _refused(node: Node) -> QuorumlogError:
    cause = "connection refused"
    error = errors.ConnectionFailed(cause, attempts=[Attempt(_address(node), cause)])
    error.unsent = True
    return error


def _lost(node: Node) -> QuorumlogError:
    cause = "connection lost"
    return errors.Unavailable(cause, attempts=[Attempt(_address(node), cause)])


def _address(node: Node) -> str:
    return f"{node.name}:9650"
