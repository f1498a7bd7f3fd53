"""The listener of an embedded node."""

from __future__ import annotations

import asyncio
from collections.abc import Callable, Sequence
from contextlib import suppress
from functools import partial
from typing import Final

from grpc_health.v1 import health_pb2

from quorumlog.node.base.refusal import Refusal
from quorumlog.node.base.signal import Signal
from quorumlog.node.config.parse import Address
from quorumlog.node.machine.result import Refused
from quorumlog.node.node import Listener
from quorumlog.node.peers.status import StatusCollector
from quorumlog.node.raft_group.proposals import propose_one
from quorumlog.node.raft_group.raft_group import RaftGroup
from quorumlog.node.requests.call import ANYONE, parse, without_margin
from quorumlog.node.requests.outcomes import Writes
from quorumlog.node.requests.runner import CallRunner
from quorumlog.node.service.health import ABILITIES, READS
from quorumlog.node.service.services import Services
from quorumlog.proto import entry_pb2
from quorumlog.proto.methods import BY_PATH, Method
from quorumlog.proto.reason import Reason
from quorumlog.raft.base.errors import RaftError

# A consumer that does not read holds two responses: the one that waits for it, and the next.
_SHARE_BYTES: Final = 8 * 1024 * 1024

_DISMISS_S: Final = 10.0  # one sync of the log

_HEALTH: Final = "/grpc.health.v1.Health/Check"
_READ_ONLY: Final = "a backup is read-only; to write or to join a group, use `quorumlog restore --to DIR`"

Cluster = tuple[str | None, bytes | None]  # name and birth id that a caller expects; None: any


class LocalCall:
    """The node's view of one in-process request: its deadline and its access checks."""

    caller: Final = ANYONE
    may_forward: Final = True
    is_resent: Final = False
    owner: Final = "embedded"  # the only caller

    def __init__(self, listener: LocalListener, cluster: Cluster, timeout_s: float | None = None) -> None:
        self._listener = listener
        self._cluster = cluster
        self.writes = Writes()
        self._until_s = None if timeout_s is None else asyncio.get_running_loop().time() + timeout_s

    def time_left_s(self, default_s: float) -> float:
        if self._until_s is None:
            return default_s
        remaining_s = max(0.0, self._until_s - asyncio.get_running_loop().time())
        return min(without_margin(remaining_s), default_s)

    def end_retries(self) -> None:
        """Do nothing: only gRPC channels repeat calls by themselves."""

    def share(self) -> int:
        return _SHARE_BYTES

    async def reserve(self, size: int) -> None:
        """Do nothing: buffer space is always available in-process."""

    def admit(self, method: Method, request: bytes) -> None:
        if self._listener.is_read_only and not method.is_read_only:
            raise Refusal(Reason.BAD_REQUEST, _READ_ONLY)
        self._listener.runner().admit(*self._cluster, method=method)

    async def respond(self, response: bytes | None) -> None:
        """Do nothing: an in-process caller gets the response as a return value."""

    async def refuse(self, refused: Refused) -> None:
        raise Refusal.of(refused)

    def close(self) -> None:
        """Do nothing: the call holds no resources."""


class LocalListener:
    """Passes in-process calls to an embedded node, from serve() until the node stops or fails."""

    certificates: Final = None

    def __init__(self, address: Address) -> None:
        self.address = address
        self.is_read_only = False
        self.failure: asyncio.Future[tuple[int, str]] = asyncio.get_running_loop().create_future()
        self._runner: CallRunner | None = None
        self._raft_group: RaftGroup | None = None
        self._running: set[Callable[[], None]] = set()  # each ends a call in flight
        self._left = Signal()
        self._refusal: Refusal | None = Refusal(Reason.SHUTTING_DOWN, "the log is not open yet")

    # Called by the node

    def listeners(
        self, raft_group: RaftGroup, services: Services, statuses: StatusCollector
    ) -> Sequence[Listener]:
        self._raft_group = raft_group
        self._runner = services.runner
        return (self,)

    async def start(self) -> None:
        """Do nothing: an in-process listener has no sockets."""

    async def serve(self) -> None:
        if not self.failure.done():
            self._refusal = None

    async def dismiss_members(self) -> None:
        """On opening the log, remove the consumer group members left over from the previous process."""
        raft_group = self._raft_group
        assert raft_group is not None, "the embedded node must be started before it is used"

        async def dismiss(group_id: int, member_ids: list[int]) -> None:
            leaving = entry_pb2.LeaveGroup(
                group_id=group_id, member_ids=member_ids, reason="its process exited"
            )
            with suppress(Refusal, RaftError):  # as on a full disk: then their leases run out
                await propose_one(raft_group, entry_pb2.Operation(leave_group=leaving), _DISMISS_S)

        groups = [group for group in raft_group.machine.groups if group.members]
        await asyncio.gather(*(dismiss(group.group_id, list(group.members)) for group in groups))

    def drain(self) -> None:
        """Do nothing: an in-process listener has no sockets."""

    async def stop(self, grace_s: float) -> None:
        self._refusal = self._refusal or Refusal(Reason.SHUTTING_DOWN, "the log is closed")
        loop = asyncio.get_running_loop()
        until_s = loop.time() + grace_s
        while self._running and (left_s := until_s - loop.time()) > 0:
            await self._left.wait(self._left.count, left_s)
        self.end_calls()
        # Break the reference cycle, so that the node's files are closed.
        self._runner = self._raft_group = None

    def fail(self, exit_code: int, why: str) -> None:
        """Refuse all calls, including those in flight, because the log has stopped permanently."""
        self.failure.set_result((exit_code, why))
        self._refusal = Refusal(Reason.LOG_FAILED, f"the log has failed: {why}")
        self.end_calls()

    def end_calls(self) -> None:
        """End all in-flight calls."""
        for end in list(self._running):
            end()

    # Called by the client

    async def call(self, path: str, raw: bytes, timeout_s: float, cluster: Cluster) -> bytes:
        """Run a unary call and return its response. Raises TimeoutError, Refusal."""
        runner = self.runner()
        if path == _HEALTH:
            runner.admit(*cluster)
            return await self._check_health(raw)
        call = LocalCall(self, cluster, timeout_s)
        try:
            async with asyncio.timeout(timeout_s) as scope:
                end = partial(_expire, scope)
                self.enter(end)
                try:
                    return await runner.run(BY_PATH[path], raw, call) or b""
                finally:
                    self.leave(end)
        except TimeoutError:
            if self._refusal is not None:
                raise self.why_ended(call) from None
            raise

    @property
    def serving(self) -> RaftGroup | None:
        """The node's state, for reads that make no call. None unless the log is open."""
        return self._raft_group if self._refusal is None else None

    def runner(self) -> CallRunner:
        """Return the node's request dispatcher. Raises Refusal unless the log is open."""
        if self._refusal is not None:
            raise self._refusal
        assert self._runner is not None, "the embedded node must be started before it is used"
        return self._runner

    def enter(self, end: Callable[[], None]) -> None:
        """Register an in-flight call. `end` aborts it when the log fails or closes."""
        self._running.add(end)

    def leave(self, end: Callable[[], None]) -> None:
        """Unregister `end`, the function that aborts an in-process call, once that call has finished."""
        self._running.discard(end)
        self._left.fire()

    def why_ended(self, call: LocalCall) -> Refusal:
        """Return the error for a call that was aborted because the log failed or was closed."""
        refusal = self._refusal or Refusal(Reason.SHUTTING_DOWN, "the client was closed")
        return Refusal.of(call.writes.verdict(refusal.refused))

    def leader(self) -> tuple[str, str] | None:
        return self._runner.leader() if self._runner is not None else None

    async def _check_health(self, raw: bytes) -> bytes:
        service = (await parse(health_pb2.HealthCheckRequest, raw)).service
        assert self._raft_group is not None, "the log is not open"
        if service in READS:
            serves = True
        elif service in ABILITIES:
            serves = ABILITIES[service](self._raft_group)
        else:
            raise Refusal(Reason.BAD_REQUEST, f"service: unknown service {service!r}")
        status = (
            health_pb2.HealthCheckResponse.SERVING if serves else health_pb2.HealthCheckResponse.NOT_SERVING
        )
        answer: bytes = health_pb2.HealthCheckResponse(status=status).SerializeToString()
        return answer


def _expire(scope: asyncio.Timeout) -> None:
    """Expire a timeout immediately."""
    if not scope.expired():
        scope.reschedule(asyncio.get_running_loop().time())
