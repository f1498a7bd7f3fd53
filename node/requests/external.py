"""What a node tells the clients of its external and login ports, who cannot use its own addresses.

Responses are rewritten as they leave, because the leader does not know the port of a relayed call.
The texts of errors are not rewritten, so they name nodes by their ids.
"""

from __future__ import annotations

from collections.abc import Callable, Iterator, MutableMapping
from dataclasses import replace
from functools import partial
from typing import Final, cast

from google.protobuf.message import Message

from quorumlog.node.machine.result import Refused
from quorumlog.node.requests.call import Call, Handler, StreamCall
from quorumlog.proto import service_pb2
from quorumlog.proto.grpc_names import host_of
from quorumlog.proto.methods import Method
from quorumlog.raft.consensus import Consensus

RESPONSES_WITH_FAILURES: Final[dict[Method, type[Message]]] = {
    Method.PRODUCE: service_pb2.ProduceResponse,
    Method.PRODUCE_STREAM: service_pb2.ProduceResponse,
    Method.FETCH_STREAM: service_pb2.FetchStreamResponse,
    Method.JOIN_GROUP: service_pb2.GroupMessage,
}


class ExternalView:
    """Replaces advertised addresses with external ones. A node without an external address keeps its own."""

    def __init__(self, consensus: Consensus) -> None:
        self._consensus = consensus

    def address(self, node_id: str, advertised: str) -> str:
        """Return the address of a node's client port."""
        return self._consensus.listeners_of(node_id).get("external", advertised)

    def refused(self, refused: Refused) -> Refused:
        """Return an error with the leader's external address."""
        metadata = dict(refused.metadata)
        self._redirect(metadata)
        return replace(refused, metadata=tuple(metadata.items()))

    async def handle(self, method: Method, handler: Handler, request: bytes, call: Call) -> bytes | None:
        """Run a handler, and put external addresses into its responses."""
        if method.is_stream and method in RESPONSES_WITH_FAILURES:
            rewrite = partial(self._response, method)
            return await handler(request, _RewritingCall(cast(StreamCall, call), rewrite))
        response = await handler(request, call)
        return None if response is None else self._response(method, response)

    def _response(self, method: Method, raw: bytes) -> bytes:
        if method is Method.STATUS:
            return self._status(raw)
        kind = RESPONSES_WITH_FAILURES.get(method)
        if kind is None or b"leader_address" not in raw:  # protobuf stores the keys of a map verbatim
            return raw
        response = kind.FromString(raw)
        for failure in _failures_in(response):
            self._redirect(failure.metadata)
        return response.SerializeToString()

    def _redirect(self, metadata: MutableMapping[str, str]) -> None:
        if "leader_address" in metadata:
            leader_id = metadata.get("leader_id", "")
            metadata["leader_address"] = self.address(leader_id, metadata["leader_address"])

    def _status(self, raw: bytes) -> bytes:
        """Return a serialized StatusResponse with the nodes' external addresses."""
        status = service_pb2.StatusResponse.FromString(raw)
        for each in status.addresses:
            if each.external:
                each.client = each.external
                each.wire = self._consensus.listeners_of(each.node_id).get("wire.external", "")
        for node in (each for each in status.nodes if each.external_address):
            node.client_address = node.external_address
            node.wire_address = self._consensus.listeners_of(node.node_id).get("wire.external", "")
            host = host_of(node.external_address)
            if kafka := [each for each in node.kafka_addresses if host_of(each) == host]:
                node.kafka_addresses[:] = kafka
        return status.SerializeToString()


class LoginView(ExternalView):
    """Adds the leader's login address to errors. Client addresses stay, because released clients map them."""

    def address(self, node_id: str, advertised: str) -> str:
        return advertised

    def _redirect(self, metadata: MutableMapping[str, str]) -> None:
        if "leader_address" in metadata:
            listeners = self._consensus.listeners_of(metadata.get("leader_id", ""))
            if "login" in listeners:
                metadata["leader_login_address"] = listeners["login"]

    def _status(self, raw: bytes) -> bytes:
        return raw


class _RewritingCall:
    """A StreamCall whose responses pass through a function."""

    def __init__(self, call: StreamCall, rewrite: Callable[[bytes], bytes]) -> None:
        self._call = call
        self._rewrite = rewrite

    def __getattr__(self, name: str) -> object:
        return getattr(self._call, name)

    async def write(self, message: bytes) -> None:
        await self._call.write(self._rewrite(message))

    def try_write(self, message: bytes) -> bool:
        return self._call.try_write(self._rewrite(message))


def _failures_in(value: object) -> Iterator[service_pb2.Failure]:
    """Yield the failures in a message, at any depth."""
    if isinstance(value, service_pb2.Failure):
        yield value
    elif isinstance(value, Message):
        for field, content in value.ListFields():
            for each in content if field.is_repeated else (content,):
                yield from _failures_in(each)
