"""The connections to one address, and how they are dialled.

A connection carries requests only after a handshake has shown which node is at its other end, and that its
release is not too old. So a request that fails before that was certainly not sent. On gRPC the handshake is a
status request, which also fills the address book. The fast wire has its own, and is dialled directly if the
book has its address.

A fast wire connection carries everything. While there is none, perhaps because a firewall allows only one
port, gRPC does: records on some connections, and other calls on one that has no records to wait behind.
"""

from __future__ import annotations

import asyncio
import logging
import time
from typing import Final

from quorumlog.client.base import causes, errors
from quorumlog.client.base.errors import QuorumlogError, copy_of
from quorumlog.client.base.retries import Backoff
from quorumlog.client.connection.endpoints import Target
from quorumlog.client.connection.link import Response, lost
from quorumlog.client.connection.silence import Stake
from quorumlog.client.connection.targets import SILENCE_S
from quorumlog.client.grpc.channels import can_use_grpc, use_grpc
from quorumlog.client.grpc.transport import GrpcTransport
from quorumlog.client.network.dialler import OWN_STATUS, Dialler
from quorumlog.client.transport.base import Pending, Transport, Watched
from quorumlog.client.transport.tcp import DIAL_S
from quorumlog.client.wire.connection import ClientConnection
from quorumlog.proto import service_pb2
from quorumlog.proto.protocol import STREAMS_PER_CONNECTION

log = logging.getLogger("quorumlog.client")

_HANDSHAKE_S: Final = 30.0  # outlasts a slow name server. Requests stop waiting for a silent node sooner
_PEERS_MS: Final = 300  # a third node that is down must not make a ping late
_REDIAL: Final = Backoff(first_s=0.1, most_s=1.0, factor=1.5)  # meanwhile requests get the last dial's error
_WIRE_AGAIN_S = 5.0  # between attempts to replace gRPC
_FIRST_WIRE_S = 0.2  # how long requests wait for a fast wire, which a firewall may block
_PROVEN_WIRE_S: Final = 1.0  # the same once one has worked
_STARTING_S: Final = 1.0  # before a process without grpcio concludes that a node has no fast wire


class Dial(Watched):
    """One attempt to connect, and the requests that wait for it. It continues if they leave."""

    task: asyncio.Task[None]
    candidate: GrpcTransport | None = None
    status: Response | None = None  # from the handshake
    error: QuorumlogError | None = None
    obstacle = ""  # why it takes long, if that is known
    has_ended = False

    async def wait(self, stake: Stake) -> None:
        """Return when there is a new connection. Raises QuorumlogError."""
        if self.error is not None:
            raise copy_of(self.error)
        pending = Pending()
        # The urgent stakes allow for one round trip, but a dial takes several. If they applied, a whole fleet
        # that is slow to reconnect would dial a witness, too, and so become slower still.
        pending.stake = min(stake, Stake.WRITE)
        self.watch(pending)
        try:
            await pending
        finally:
            self.unwatch(pending)

    def end(self, error: QuorumlogError | None) -> None:
        """Wake the requests."""
        self.error = error
        self.has_ended = True
        if error is not None:
            self.close(error)
        for pending in self._requests:
            if isinstance(pending, Pending) and not pending.done():
                pending.set_result(None)

    def ping(self) -> None:
        if self.candidate is not None:
            self._tasks.start(self.candidate.probe(self))

    def _silence(self, cause: str) -> QuorumlogError:
        error = lost(self.address, self.obstacle or causes.SLOW_CONNECT, errors.ConnectionFailed)
        error.silent = True
        return error


class Pool:
    """The connections to the address and slot of `target`."""

    def __init__(self, target: Target, dialler: Dialler) -> None:
        self.target = target
        self.tasks = dialler.tasks
        self.dial: Dial | None = None  # the last one
        self._dialler = dialler
        self._failures = 0  # dials in a row that reached no node
        self._redial_s = 0.0
        self._wire: ClientConnection | None = None
        self._channels: list[GrpcTransport] = []
        self._upgrade: asyncio.Task[None] | None = None  # dials the fast wire
        self._upgraded_s = 0.0  # when that last ended
        self._is_wire_late = False  # requests have waited for it in vain
        self._shuffles = bool(target.slot)  # the addresses of a name, to reach another node

    @property
    def has_wire(self) -> bool:
        """Whether a fast wire connection takes requests."""
        return self._wire is not None and not self._wire.is_retired

    def pick(self, *, is_bulk: bool) -> Transport | None:
        """Return an open connection for a request, if there is one. `is_bulk`: a stream or a large call."""
        if self.has_wire:
            return self._wire
        self._channels = [each for each in self._channels if each.check_open()]
        if self._channels and time.monotonic() >= self._upgraded_s + _WIRE_AGAIN_S:
            self._start_upgrade(self._channels[0].node_id)
        if is_bulk:
            return next((each for each in self._channels if each.bulk < STREAMS_PER_CONNECTION), None)
        return next((each for each in reversed(self._channels) if not each.bulk), None)

    async def connect(self, stake: Stake, *, is_bulk: bool) -> Transport:
        """Return a connection for a request, and dial if there is none. Raises QuorumlogError."""
        while (transport := self.pick(is_bulk=is_bulk)) is None:
            await self._current_dial().wait(stake)
        return transport

    async def prefer_wire(self) -> None:
        """Try the fast wire again, and wait briefly for it."""
        if self._channels and not self.has_wire:
            await self._await_wire(self._channels[0].node_id)

    def retire(self, age_s: float = 0.0) -> None:
        """Have new requests dial anew, except instead of connections that are younger than `age_s`."""
        self._shuffles = True
        now_s = asyncio.get_running_loop().time()
        for each in (self._wire, *self._channels):
            if each is not None and now_s >= each.opened_s + age_s:
                each.retire()

    async def ask_witness(self, node_id: str, *, waits: bool) -> str:
        return await self._dialler.ask_witness(self.target, node_id, waits)

    async def vouch_for(self, node_id: str, timeout_s: float) -> None:
        other = await self.connect(Stake.PINNED, is_bulk=False)
        # Behind a balancer, this may be another node, which then asks its peers.
        is_same = other.node_id == node_id and not other.is_proxied
        request = service_pb2.StatusRequest(local=is_same, timeout_ms=_PEERS_MS)
        status = (await other.call(self.target, request, timeout_s)).message
        if not any(each.reachable for each in status.nodes if each.node_id == node_id):
            raise lost(self.target.address, causes.NO_PONG)

    # Dialling.

    def _current_dial(self) -> Dial:
        self._dialler.check_open()
        if self.dial is not None and (not self.dial.has_ended or time.monotonic() < self._redial_s):
            return self.dial
        dial = self.dial = Dial(self, self._dialler.book.member_at(self.target.address))
        dial.task = self.tasks.start(self._dial(dial))
        began_s = time.monotonic()
        dial.task.add_done_callback(lambda _: self._dialled(dial, began_s))
        return dial

    def _dialled(self, dial: Dial, began_s: float) -> None:
        failure: BaseException | None = lost(self.target.address, "the connection attempt was cancelled")
        if not dial.task.cancelled():
            failure = dial.task.exception()
        if dial.candidate is not None and (failure is not None or self.has_wire):
            dial.candidate.retire()
        elif dial.candidate is not None:
            self._channels.append(dial.candidate)
        if failure is None or self.has_wire:
            self._failures = 0
            dial.end(None)
        elif isinstance(failure, QuorumlogError):
            failure.silent = time.monotonic() - began_s > SILENCE_S
            self._failures = self._failures + 1 if dial.status is None else 1
            self._redial_s = began_s + _REDIAL.pause_s(self._failures, self._dialler.book.random)
            dial.end(failure)
        else:
            dial.end(errors.background_failure("the connection attempt", failure))

    async def _dial(self, dial: Dial) -> None:
        is_rejected = self._wire is not None and self._wire.is_rejected  # only a status request tells why
        if not is_rejected and not self._channels and await self._await_wire(dial.node_id):
            return
        if self._dialler.fast_wire and not can_use_grpc():
            await self._dial_without_grpc(dial)
            return
        # After a failure it waits longer, or a node with a slow handshake could never be reached.
        candidate = await self._dialler.open_channel(
            self, _HANDSHAKE_S, shuffles=self._shuffles, is_patient=self._failures > 0
        )
        dial.candidate = candidate
        # A proxy may lack a route for the status, or the client a grant. Each request gets its own verdict.
        try:
            status = await candidate.call_unwatched(OWN_STATUS, _HANDSHAKE_S)
        except (errors.Unsupported, errors.PermissionDenied):
            return
        dial.status = status
        dial.node_id = candidate.node_id = self._dialler.greet(self.target, status)
        await self._await_wire(dial.node_id)

    async def _dial_without_grpc(self, dial: Dial) -> None:
        # A node that is starting or stopping may serve only one of its ports.
        for delay_s in (0.0, _STARTING_S):
            await asyncio.sleep(delay_s)
            dial.status = await self._dialler.call_once(self, OWN_STATUS, DIAL_S, shuffles=self._shuffles)
            dial.node_id = self._dialler.greet(self.target, dial.status)
            dial.obstacle = causes.NO_FAST_WIRE
            if (upgrade := self._start_upgrade(dial.node_id)) is not None:
                await asyncio.wait([upgrade])
            if self.has_wire:
                return
            if self._dialler.has_used_wire:
                raise lost(self.target.address, causes.NO_FAST_WIRE, errors.ConnectionFailed)
        use_grpc()  # raises

    async def _await_wire(self, node_id: str) -> bool:
        upgrade = self._start_upgrade(node_id)
        if upgrade is not None and not self._is_wire_late:
            wait_s = _PROVEN_WIRE_S if self._dialler.has_used_wire else _FIRST_WIRE_S
            await asyncio.wait([upgrade], timeout=wait_s)
            self._is_wire_late = not upgrade.done()
        return self.has_wire

    def _start_upgrade(self, node_id: str) -> asyncio.Task[None] | None:
        if not (self._dialler.fast_wire and self._dialler.book.wire_of(node_id)):
            return None
        if self._upgrade is None or self._upgrade.done():
            self._upgrade = self.tasks.start(self._dial_wire(node_id))
        return self._upgrade

    async def _dial_wire(self, node_id: str) -> None:
        try:
            self._wire = await self._dialler.open_wire(self, node_id)
        except QuorumlogError as error:
            log.debug("%s: cannot connect to the fast wire: %s", self.target.address, error)
            return
        finally:
            self._upgraded_s = time.monotonic()
        self._is_wire_late = False
        while self._channels:
            self._channels.pop().retire()
        if self.dial is not None:
            self.dial.task.cancel()
