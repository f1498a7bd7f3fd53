"""The methods that can be called over a channel, by the type of the request."""

from __future__ import annotations

from collections.abc import Iterator
from typing import Any, Final

from google.protobuf.message import Message
from google.protobuf.message_factory import GetMessageClass
from grpc_health.v1 import health_pb2

from quorumlog.proto import records_private_pb2, service_pb2
from quorumlog.proto.methods import Method


def _methods(*, streams: bool) -> Iterator[tuple[str, tuple[str, Any]]]:
    for file in (service_pb2.DESCRIPTOR, records_private_pb2.DESCRIPTOR, health_pb2.DESCRIPTOR):
        for service in file.services_by_name.values():
            for method in service.methods:
                if not method.client_streaming and method.server_streaming == streams:
                    path = f"/{service.full_name}/{method.name}"
                    yield method.input_type.full_name, (path, GetMessageClass(method.output_type).FromString)


# By the full name of a request's type: the path of its method, and the decoder of its response.
CALLS: Final = dict(_methods(streams=False))
STREAMS: Final = dict(_methods(streams=True))
# Of the responses on a stream, by the path of its method.
DECODERS: Final = {
    **dict(STREAMS.values()),
    Method.PRODUCE_STREAM: service_pb2.ProduceResponse.FromString,
    Method.FETCH_STREAM: service_pb2.FetchStreamResponse.FromString,
    Method.JOIN_GROUP: service_pb2.GroupMessage.FromString,
}


class Methods:
    """The gRPC stubs of one channel, each created on first use."""

    def __init__(self, channel: Any) -> None:
        self._channel = channel
        self._calls: dict[type[Message], Any] = {}

    def call(self, request: type[Message]) -> Any:
        """Return the unary method for this type of request."""
        if request not in self._calls:
            path, decode = CALLS[request.DESCRIPTOR.full_name]
            self._calls[request] = self._channel.unary_unary(
                path, request_serializer=request.SerializeToString, response_deserializer=decode
            )
        return self._calls[request]

    def open(self, method: Method, request: bytes | None, metadata: object) -> Any:
        """Start a stream, whose requests are already serialized. Without `request`, it is bidirectional."""
        if request is None:
            return self._channel.stream_stream(method, None, DECODERS[method])(metadata=metadata)
        return self._channel.unary_stream(method, None, DECODERS[method])(request, metadata=metadata)
