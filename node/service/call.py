"""Call: a request in flight, as handlers see it. They do not know which listener received it.

A handler gets the bytes of the request and a Call. It returns the bytes of the response, or writes responses
to the stream, or raises. See runner.py for what happens around it.
"""

from __future__ import annotations

import asyncio
from collections.abc import Awaitable, Callable, Sequence
from typing import Any, Final, Protocol, TypeAlias, TypeVar

from google.protobuf.message import DecodeError, Message

from quorumlog.node.config.grants import Grant
from quorumlog.node.raft_group.refusal import Refusal
from quorumlog.proto.deadline import Deadline
from quorumlog.proto.identity import Identity
from quorumlog.proto.methods import Method
from quorumlog.proto.reason import Reason

_MARGIN_S: Final = 0.1
_MARGIN_SHARE: Final = 0.1

_Request = TypeVar("_Request", bound=Message)


class Caller(Protocol):
    """The caller of a request, and the topics that it may touch."""

    @property
    def identity(self) -> Identity | None:
        """The caller's name and roles; None: this node does not identify callers."""

    def require(self, topic: str) -> None:
        """Raise Refusal (PERMISSION_DENIED, UNAUTHENTICATED) unless the request may touch the topic now."""

    def sees(self, topic: str) -> bool:
        """Return True if the caller may know of the topic."""

    def require_group(self, group: str) -> None:
        """Raise Refusal (PERMISSION_DENIED, UNAUTHENTICATED) unless the request may touch the group."""

    def sees_group(self, group: str) -> bool:
        """Return True if the caller may know of the group."""

    def require_producer(self, name: str) -> bool:
        """Return whether it may open the name of a producer that another client has opened first.

        Raises Refusal (PERMISSION_DENIED, UNAUTHENTICATED) if it may not open it at all.
        """

    def grants_of(self, client: str) -> Sequence[Grant] | None:
        """Return the grants of a client, by its name; None: this node does not identify callers."""

    def grants_in_file(self) -> Sequence[Grant] | None:
        """Return those of the caller's grants that this node's table has; None: there is no table."""

    def check_fresh(self) -> None:
        """Raise Refusal if the certificate or token has expired, or the password has changed."""

    def admit(self) -> None:
        """Raise Refusal unless the caller may call the method, as far as that alone decides."""

    def calling(self, method: str) -> Caller:
        """Return the caller as it is judged for another method, which this request does the work of."""


class CallerGone(asyncio.CancelledError):
    """The caller hung up, or its deadline passed: nothing can be read or written. Ends the call quietly."""


class Anyone:
    """The caller at a node that does not identify callers: it may do everything."""

    identity: Final = None

    def require(self, topic: str) -> None:
        """See Caller."""

    def sees(self, topic: str) -> bool:
        return True

    def require_group(self, group: str) -> None:
        """See Caller."""

    def sees_group(self, group: str) -> bool:
        return True

    def require_producer(self, name: str) -> bool:
        return True

    def grants_of(self, client: str) -> None:
        """See Caller."""

    def grants_in_file(self) -> None:
        """See Caller."""

    def check_fresh(self) -> None:
        """See Caller."""

    def admit(self) -> None:
        """See Caller."""

    def calling(self, method: str) -> Caller:
        return self


ANYONE: Final = Anyone()


class Call(Protocol):
    """See the module."""

    @property
    def caller(self) -> Caller:
        """The caller."""

    @property
    def owner(self) -> str:
        """Whose turn it is, among those who write: a name from a certificate, or a connection."""

    @property
    def may_forward(self) -> bool:
        """Whether this node may pass the request on to the leader."""

    def time_left_s(self, default_s: float) -> float:
        """Return how long the work may take: until the caller's deadline, at most `default_s`."""

    def share(self) -> int:
        """Return how many bytes the next response should have at most."""

    async def reserve(self, size: int) -> None:
        """Return when the node has room for a response of this size, the next one. Raises Refusal (BUSY)."""


class StreamCall(Call, Protocol):
    """A call with a stream of responses, and of requests if the method has one."""

    async def accept(self) -> None:
        """Tell the caller that the node takes the stream; a response may be long in coming."""

    async def read(self) -> bytes | None:
        """Return the next request, None after the last one."""

    async def write(self, message: bytes) -> None:
        """Send a response; return when there is room for another. Raises Refusal (SLOW_READER)."""

    def offer_to(self, take: Callable[[bytes], bool]) -> None:
        """While `read` waits, offer each request to `take` first; True: it took it. A transport may not."""

    def try_write(self, message: bytes) -> bool:
        """Send a response if that needs no wait and raises nothing. False: use `write`."""


# Takes the request (empty if requests are streamed) and a Call; for a stream, a StreamCall and returns None.
Handler: TypeAlias = Callable[[bytes, Any], Awaitable[bytes | None]]
# Performs a write on the leader within the given seconds, and returns the response.
Apply: TypeAlias = Callable[[float], Awaitable[bytes]]

_Function = TypeVar("_Function", bound=Callable[..., Awaitable[bytes | None]])


class WriteRouter(Protocol):
    """Runs a request on the leader. See node/peers/router.py."""

    async def submit(
        self, method: Method, raw: bytes, call: Call, apply: Apply, timeout_s: float | None = None
    ) -> bytes:
        """Return the result of `apply` if this node leads, or else the leader's response to `raw`.

        `timeout_s` defaults to `limits.produce_timeout`; the caller's deadline may shorten it.
        """

    async def relay(self, method: str, call: StreamCall, connect_s: float) -> bool:
        """Connect a stream with the leader until it ends; return False at once if this node leads."""


def handles(method: Method) -> Callable[[_Function], _Function]:
    """Mark a function of a service as the handler of an RPC method. The function is not wrapped."""

    def mark(function: _Function) -> _Function:
        vars(function)["handles"] = method
        return function

    return mark


def handlers_of(*services: object) -> dict[Method, Handler]:
    """Return the marked functions of the services, bound."""
    return {
        function.handles: getattr(service, name)
        for service in services
        for name, function in vars(type(service)).items()
        if hasattr(function, "handles")
    }


def without_margin(remaining_s: float) -> float:
    """Return the time for the work: a response that says why must arrive before the caller stops waiting."""
    return max(0.0, remaining_s - min(_MARGIN_S, remaining_s * _MARGIN_SHARE))


def deadline_of(call: Call, default_s: float) -> Deadline:
    """Return the moment by which the work must end: see Call.time_left_s."""
    return Deadline.after(call.time_left_s(default_s), asyncio.get_running_loop().time)


def parse(kind: type[_Request], raw: bytes) -> _Request:
    """Return the request. Raises Refusal if the bytes are not one."""
    try:
        return kind.FromString(raw)
    except DecodeError as error:
        raise Refusal(Reason.BAD_REQUEST, f"invalid {kind.DESCRIPTOR.name}: {error}") from error
