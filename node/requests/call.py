"""The interfaces between listeners and request handlers.

A handler gets the request's bytes and a Call, and does not know which transport received them. It returns the
response's bytes, writes responses to a stream, or raises. runner.py admits calls and maps their errors.
"""

from __future__ import annotations

import asyncio
from collections.abc import Awaitable, Callable, Sequence
from typing import TYPE_CHECKING, Any, Final, Protocol, TypeAlias, TypeVar

from google.protobuf.message import DecodeError, Message

from quorumlog.node.base.refusal import Refusal
from quorumlog.node.base.yield_budget import yield_now
from quorumlog.node.config.grants import Grant
from quorumlog.node.requests.outcomes import Writes
from quorumlog.proto.deadline import Deadline
from quorumlog.proto.identity import Identity
from quorumlog.proto.methods import Method
from quorumlog.proto.reason import Reason
from quorumlog.proto.request_limits import UNCHECKED_BYTES, LimitExceeded, check_in_steps

if TYPE_CHECKING:
    from quorumlog.node.requests.read_ahead import ReadAhead

_MARGIN_S: Final = 0.1
_MARGIN_SHARE: Final = 0.1

_Request = TypeVar("_Request", bound=Message)


class Caller(Protocol):
    """The caller of a request, and the topics that it may access."""

    @property
    def identity(self) -> Identity | None:
        """The caller's name and roles, or None if this node does not identify callers."""

    def require(self, topic: str) -> None:
        """Raise Refusal (PERMISSION_DENIED, UNAUTHENTICATED) unless the request may access the topic now."""

    def sees(self, topic: str) -> bool:
        """Return whether the caller may see the topic."""

    def require_group(self, group: str) -> None:
        """Raise Refusal (PERMISSION_DENIED, UNAUTHENTICATED) unless the request may access the group."""

    def sees_group(self, group: str) -> bool:
        """Return whether the caller may see the group."""

    def require_producer(self, name: str) -> bool:
        """Raise Refusal (PERMISSION_DENIED, UNAUTHENTICATED) unless the caller may use this producer name.

        Returns True if a grant lists the name explicitly, which lets the caller take it from another client.
        """

    def grants_of(self, client: str) -> Sequence[Grant] | None:
        """Return the grants of the client with this name, or None if this node does not identify callers."""

    def grants_in_file(self) -> Sequence[Grant] | None:
        """Return the caller's grants in this node's grants file, or None if there is no such file."""

    def check_fresh(self) -> None:
        """Raise Refusal if the certificate or token has expired, or the password has changed."""

    def admit(self) -> None:
        """Raise Refusal unless the caller may call the method, regardless of its arguments."""

    def calling(self, method: str) -> Caller:
        """Return a copy of this caller whose checks use the permission that the RPC `method` requires."""


class CallerGone(asyncio.CancelledError):
    """The caller disconnected or its deadline passed, so no I/O is possible. Ends the call silently."""


class Anyone:
    """The caller on a node without authentication. It may do everything."""

    identity: Final = None

    def require(self, topic: str) -> None:
        """Allow every topic."""

    def sees(self, topic: str) -> bool:
        return True

    def require_group(self, group: str) -> None:
        """Allow every group."""

    def sees_group(self, group: str) -> bool:
        return True

    def require_producer(self, name: str) -> bool:
        return True

    def grants_of(self, client: str) -> None:
        """Return None, because callers are not identified."""

    def grants_in_file(self) -> None:
        """Return None, because a node without authentication has no grants file."""

    def check_fresh(self) -> None:
        """Skip the check for expired credentials, because authentication is off."""

    def admit(self) -> None:
        """Allow every method."""

    def calling(self, method: str) -> Caller:
        return self


ANYONE: Final = Anyone()


class Call(Protocol):
    """A request's context, independent of the transport: its caller, deadline and response size limit."""

    @property
    def caller(self) -> Caller:
        """The client that sent the request, with its permissions."""

    @property
    def owner(self) -> str:
        """The client's key for quotas and fair scheduling: its authenticated name, or else its address."""

    @property
    def may_forward(self) -> bool:
        """Whether this node may forward the request to the leader."""

    @property
    def writes(self) -> Writes:
        """The call's writes that are in doubt. A handler proposes or forwards only through it."""

    def time_left_s(self, default_s: float) -> float:
        """Return how long the work may take: until the caller's deadline, at most `default_s`."""

    def share(self) -> int:
        """Return the size limit for the next response, in bytes."""

    async def reserve(self, size: int) -> None:
        """Wait for buffer space for the next response, of this size. Raises Refusal (BUSY)."""


class StreamCall(Call, Protocol):
    """A call with a stream of responses, and of requests if the method has one."""

    async def accept(self) -> None:
        """Tell the client that its stream was accepted, since the first response may take a long time."""

    async def read(self) -> bytes | None:
        """Return the next request, None after the last one."""

    async def write(self, message: bytes) -> None:
        """Send a response, then wait until the send buffer has space. Raises Refusal (SLOW_READER)."""

    def offer_to(self, take: Callable[[bytes], bool]) -> None:
        """Offer each incoming request to the callback `take`. read() returns those that `take` declines."""

    def try_write(self, message: bytes) -> bool:
        """Send a response without waiting, if possible. Return False if the caller must await `write`."""


# Takes the request (empty if requests are streamed) and a Call. A stream's handler gets a StreamCall and
# returns None.
Handler: TypeAlias = Callable[[bytes, Any], Awaitable[bytes | None]]
# Performs a write on the leader within the given seconds, and returns the response.
Apply: TypeAlias = Callable[[float], Awaitable[bytes]]

_Function = TypeVar("_Function", bound=Callable[..., Awaitable[bytes | None]])


class WriteRouter(Protocol):
    """Runs a request on the leader. See node/peers/router.py."""

    def new_stream_id(self) -> str:
        """Return a name by which the leader can recognize the calls of one of this node's streams."""

    async def submit(
        self, method: Method, raw: bytes, call: Call, apply: Apply, timeout_s: float | None = None
    ) -> bytes:
        """Run `apply` if this node is the leader, or else forward the request `raw`. Return the response.

        `timeout_s` defaults to `limits.produce_timeout`; the caller's deadline may shorten it.
        """

    async def relay(
        self, method: str, call: StreamCall, connect_s: float, ahead: ReadAhead | None = None
    ) -> bool:
        """Relay a stream to the leader until it ends. Return False immediately if this node is the leader.

        A produce stream is read through `ahead`, and its requests are relayed in groups.
        """


def handles(method: Method) -> Callable[[_Function], _Function]:
    """Mark a function of a service as the handler of an RPC method. The function is not wrapped."""

    def mark(function: _Function) -> _Function:
        vars(function)["handles"] = method
        return function

    return mark


def handlers_of(*services: object) -> dict[Method, Handler]:
    """Return the bound methods of the services that are marked with `handles`."""
    return {
        function.handles: getattr(service, name)
        for service in services
        for name, function in vars(type(service)).items()
        if hasattr(function, "handles")
    }


def without_margin(remaining_s: float) -> float:
    """Shorten a request's remaining time, so that a timeout error reaches the client before its deadline."""
    return max(0.0, remaining_s - min(_MARGIN_S, remaining_s * _MARGIN_SHARE))


def deadline_of(call: Call, default_s: float) -> Deadline:
    """Return the client's deadline for this call, but at most `default_s` seconds from now."""
    return Deadline.after(call.time_left_s(default_s), asyncio.get_running_loop().time)


async def parse(kind: type[_Request], raw: bytes) -> _Request:
    """Parse a request. Raises Refusal if it is malformed, or exceeds a limit of proto/request_limits.py.

    Only a large request lets other tasks run.
    """
    try:
        if len(raw) <= UNCHECKED_BYTES:
            return kind.FromString(raw)
        for _ in check_in_steps(kind, raw):
            await yield_now()
        request = kind.FromString(raw)
        request.DiscardUnknownFields()  # a handler would copy them several times
    except LimitExceeded as error:
        raise Refusal(Reason.BAD_REQUEST, str(error)) from error
    except DecodeError as error:
        raise Refusal(Reason.BAD_REQUEST, f"invalid {kind.DESCRIPTOR.name}: {error}") from error
    return request
