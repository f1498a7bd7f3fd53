"""Link: carries requests to nodes. The rest of the client does not know the transport.

`client/network` implements it with gRPC and the fast wire, and an embedded log calls its node directly.
A link raises only QuorumlogError: `refusal()` converts a node's error, whatever the transport.
"""

from __future__ import annotations

import asyncio
from collections.abc import Callable, Mapping
from typing import Any, Final, NamedTuple, Protocol

from google.protobuf.message import Message

from quorumlog.client.base import errors
from quorumlog.client.base.errors import Attempt, QuorumlogError
from quorumlog.client.base.outcomes import is_refusal
from quorumlog.client.connection.address_book import AddressBook
from quorumlog.client.connection.endpoints import Target
from quorumlog.proto import service_pb2
from quorumlog.proto.protocol import MIB
from quorumlog.proto.records_private_pb2 import ConsumeRecordsRequest

_SLOWEST_BYTES_PER_S: Final = 64_000  # half of 1 Mbit/s: the link may be shared
SMALL_BYTES: Final = 16_000  # smaller payloads get no extra time
NODE_RELEASE: Final = "release"  # in the metadata of the error for a node that is too old


class Leader(NamedTuple):
    """The leader's id and address, as reported by a node."""

    node_id: str
    address: str


class Response(NamedTuple):
    """A node's response to one request."""

    message: Any  # the response type that belongs to the request's type
    leader: Leader | None = None  # the node names it if it has forwarded the request


class ResponseStream(Protocol):
    """A stream of responses to one request."""

    async def accepted(self) -> bool:
        """Wait until the node accepts or rejects the stream. After False, read() raises the reason."""

    async def read(self) -> Any | None:
        """Return the next response, None after the last one. Raises QuorumlogError."""

    def cancel(self) -> None:
        """End the stream, and make a waiting read() raise. It is idempotent."""

    def is_superseded(self) -> bool:
        """Return whether a new stream would use a better connection, so that this one should end soon."""
        return False


class ProduceStream(ResponseStream, Protocol):
    """A bidirectional stream of produce requests and their responses, in the same order."""

    async def write(self, request: bytes) -> bool:
        """Send an encoded ProduceRequest. Return False if the stream has ended; read() raises the cause."""

    @property
    def is_free(self) -> bool:
        """Whether put() can send a request now."""
        return False

    def put(self, request: bytes) -> None:
        """Send an encoded ProduceRequest without waiting. Requires `is_free`."""
        assert self.is_free, "put() requires an open stream with buffer space"

    async def feed(self, take: Callable[[Any], None]) -> None:
        """Call `take` with each response until the stream ends. Errors of read() and `take` propagate."""
        while (response := await self.read()) is not None:
            take(response)


class LinkUser(Protocol):
    """What a link needs from its client."""

    book: AddressBook

    def learn_status(self, target: Target, status: Response) -> None:
        """Take the node's own status from a handshake. Raises WrongCluster."""

    async def ask_witness(self, silent: Target, node_id: str, waits: bool) -> str:
        """Return the leader that another up-to-date node follows, or "". It `waits` briefly for a new one."""


class Link(Protocol):
    """The transport to the nodes of one cluster. Use it from one event loop only.

    A request's type determines its RPC method.
    """

    def expect_cluster(self, name: str | None, cluster_id: bytes) -> None:
        """Name the expected cluster in all requests, so that others reject them. None and b"" match any."""

    def attach(self, user: LinkUser) -> None:
        """Serve a client."""
        return

    def redial(self, target: Target) -> None:
        """Have new requests use a new connection, because the node of this one cannot serve them."""
        return

    async def call(self, target: Target, request: Message, timeout_s: float) -> Response:
        """Send a request and return its response. Raises QuorumlogError, `unsent` only if that is certain."""

    def open_consume(self, target: Target, request: Message) -> ResponseStream:
        """Start a server-streaming call, such as SumSegments."""

    def open_produce(self, target: Target) -> ProduceStream:
        """Open a produce stream."""

    def open_fetch(self, target: Target) -> ProduceStream:
        """Open a fetch stream: FetchStreamRequests out, FetchStreamResponses in."""

    def open_join(self, target: Target) -> ProduceStream:
        """Open a stream for a member of a consumer group: MemberMessages out, GroupMessages in."""

    async def close(self) -> None:
        """Close the link. Calls in flight raise ClientClosed."""


def refusal(reason: str, message: str, details: Mapping[str, str], address: str = "") -> QuorumlogError:
    """Convert a node's rejection to an error. `reason` is a code from proto/reason.py.

    `address` is the node that rejected a whole request; it is empty if only one batch was rejected.
    """
    kind = errors.BY_REASON.get(reason, QuorumlogError)
    said = message or reason
    error = kind(said, attempts=[Attempt(address, said)] if address else (), metadata=details)
    error.answered = bool(address)
    error.refused = is_refusal(reason)
    return error


def lost(address: str, cause: str, kind: type[errors.Unavailable] = errors.Unavailable) -> errors.Unavailable:
    """Return the error for a call or stream that ended without a response from its node."""
    return kind(cause, attempts=[Attempt(address, cause)])


def being_cancelled() -> bool:
    """Return whether the current task is itself being cancelled, as opposed to a call that it awaits."""
    task = asyncio.current_task()
    return task is not None and task.cancelling() > 0


def transfer_s(size: int) -> float:
    """Return the seconds to allow for transferring `size` bytes, which are added to a request's timeout.

    The longer timeout does not delay failover, because unresponsive nodes are detected separately.
    """
    return size / _SLOWEST_BYTES_PER_S if size > SMALL_BYTES else 0.0


def is_large(request: Message) -> bool:
    """Return whether a call may carry so many records that others should not wait behind it."""
    return record_bytes(request) > SMALL_BYTES


def record_bytes(request: Message) -> int:
    """Return about how many bytes of records a call may carry, in either direction."""
    if isinstance(request, service_pb2.FetchRequest):
        return max(request.max_bytes, MIB)  # a batch is never split
    if isinstance(request, ConsumeRecordsRequest):
        return 2 * MIB  # the node's limit for a page
    return (
        request.ByteSize()
        if isinstance(request, service_pb2.ProduceRequest | service_pb2.TransactRequest)
        else 0
    )
