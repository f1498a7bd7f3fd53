"""Link: carries requests to nodes. The rest of the client does not know the transport.

`client/grpc` has the link over the network; an embedded log has one straight to its node's services. A link
raises QuorumlogError and nothing else: `refusal()` turns a node's refusal into the error, whatever the wire.
"""

from __future__ import annotations

import asyncio
from collections.abc import Callable, Mapping
from typing import Any, NamedTuple, Protocol

from google.protobuf.message import Message

from quorumlog.client.base import errors
from quorumlog.client.base.errors import Attempt, QuorumlogError
from quorumlog.client.connection.endpoints import Target


class Leader(NamedTuple):
    """The node that leads, as another node knows it."""

    node_id: str
    address: str


class Response(NamedTuple):
    """A node's response to one request."""

    message: Any  # the response type that belongs to the request's type
    leader: Leader | None = None  # the node names it if it has forwarded the request


class ResponseStream(Protocol):
    """Responses to one request, as a node has them."""

    async def accepted(self) -> bool:
        """Wait for the node's decision. False: it has refused the stream, and read() raises why."""

    async def read(self) -> Any | None:
        """Return the next response, None after the last one. Raises QuorumlogError."""

    def cancel(self) -> None:
        """End the stream, and make a waiting read() raise. It is idempotent."""

    def offer_to(self, take: Callable[[Any], bool]) -> None:
        """While read() waits, offer each response to `take` first; True: it took it. A link need not."""
        return


class ProduceStream(ResponseStream, Protocol):
    """Produce requests one way, their responses in the same order the other way.

    What has a body here suits a stream whose messages go through tasks of their own.
    """

    async def write(self, request: bytes) -> bool:
        """Send an encoded ProduceRequest. False: the stream has ended, and read() raises why."""

    @property
    def is_free(self) -> bool:
        """Can put() send a request now?"""
        return False

    def put(self, request: bytes) -> None:
        """Send an encoded ProduceRequest without a wait. Only if `is_free`."""
        assert self.is_free, "there is no room for a request"

    async def feed(self, take: Callable[[Any], None]) -> None:
        """Call `take` with each response when it comes. Raises what read() or `take` raises."""
        while (response := await self.read()) is not None:
            take(response)


class Link(Protocol):
    """The way to the nodes of one cluster. Used from one event loop only.

    The type of a request says which method it is for, so no method is named.
    """

    def expect_cluster(self, name: str | None, cluster_id: bytes) -> None:
        """Have nodes refuse all further requests unless their cluster is this one; None, b"": any."""

    async def call(self, target: Target, request: Message, timeout_s: float) -> Response:
        """Send a request and return its response. Raises QuorumlogError."""

    def open_consume(self, target: Target, request: Message) -> ResponseStream:
        """Open a stream of responses, such as ConsumeRequest and SumSegmentsRequest have."""

    def open_produce(self, target: Target) -> ProduceStream:
        """Open a stream to write on."""

    def open_join(self, target: Target) -> ProduceStream:
        """Open a stream for a member of a consumer group: MemberMessages out, GroupMessages in."""

    async def close(self) -> None:
        """End everything that is under way: calls raise ClientClosed."""


def refusal(reason: str, message: str, details: Mapping[str, str], address: str = "") -> QuorumlogError:
    """Return the error for a node's refusal. `reason` is a word of proto/reason.py.

    `address`: the node that refuses a whole request; empty for one batch of several.
    """
    kind = errors.BY_REASON.get(reason, QuorumlogError)
    said = message or reason
    if not address:
        return kind(said, metadata=details)
    error = kind(said, attempts=[Attempt(address, said)], metadata=details)
    error.answered = True
    return error


def lost(address: str, cause: str) -> errors.Unavailable:
    """Return the error of a call or stream that ended without a word from its node."""
    return errors.Unavailable(cause, attempts=[Attempt(address, cause)])


def being_cancelled() -> bool:
    """Say whether a CancelledError is meant for the current task, not for the call that it awaits."""
    task = asyncio.current_task()
    return task is not None and task.cancelling() > 0
