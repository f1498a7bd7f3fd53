"""NodeTracer: makes a node's spans for requests that clients trace."""

from __future__ import annotations

from collections.abc import Iterator
from contextlib import contextmanager
from importlib import metadata

from google.protobuf.message import DecodeError
from opentelemetry.trace import Span, SpanKind, Status, StatusCode, TracerProvider

from quorumlog.node.tracing.append_spans import AppendSpans
from quorumlog.node.tracing.forward_spans import ForwardSpans
from quorumlog.node.tracing.parents import parents_in, trace_of
from quorumlog.proto.methods import Method
from quorumlog.proto.protocol import SPAN_SCHEMA
from quorumlog.proto.service_pb2 import ProduceRequest, RequestTraces, TransactRequest


class NodeTracer:
    """See the module. `provider` decides which spans are sampled: by default those of sampled traces."""

    def __init__(self, provider: TracerProvider, node_id: str) -> None:
        self._tracer = provider.get_tracer(
            "quorumlog.node", metadata.version("quorumlog"), schema_url=SPAN_SCHEMA
        )
        self._node_id = node_id

    def produce(self, request: ProduceRequest) -> AppendSpans | None:
        """Return what makes the spans of a request on its leader; None: the client traces no batch of it."""
        if not request.traces:
            return None
        batches = request.batches
        parents = {at: each for at, each in parents_in(request.traces).items() if at < len(batches)}
        return AppendSpans(self._tracer, self._node_id, parents, {at: batches[at].topic for at in parents})

    def transact(self, request: TransactRequest) -> AppendSpans | None:
        """Return the same for a transaction, which is as one batch."""
        if not request.traces:
            return None
        topics = {batch.topic for batch in request.batches}
        name = topics.pop() if len(topics) == 1 else ""
        return AppendSpans(self._tracer, self._node_id, parents_in(request.traces), {0: name})

    def forward(self, raw: bytes) -> tuple[bytes, list[Span]]:
        """Begin a span for each traced batch of a request that goes on to the leader.

        Return the request with these spans in the place of the client's.
        """
        try:
            parents = parents_in(RequestTraces.FromString(raw).traces)
        except DecodeError:  # the leader says so
            return raw, []
        spans = {
            at: self._tracer.start_span(
                "forward", parent, SpanKind.SERVER, {"quorumlog.node_id": self._node_id}
            )
            for at, parent in parents.items()
        }
        traces = RequestTraces(traces=[trace_of(span, at) for at, span in spans.items()])
        return raw + traces.SerializeToString(), list(spans.values())

    @contextmanager
    def forwarding(self, method: str, raw: bytes) -> Iterator[bytes]:
        """Make the block the span of a request that goes on to the leader; give the request to send."""
        if method not in (Method.PRODUCE, Method.TRANSACT):
            yield raw
            return
        request, spans = self.forward(raw)
        try:
            yield request
        except Exception as error:
            for span in spans:
                span.set_status(Status(StatusCode.ERROR, str(error)))
            raise
        finally:
            for span in spans:
                span.end()

    def stream(self, method: str) -> ForwardSpans | None:
        """Return what makes the spans of a stream that goes on to the leader; None: it appends nothing."""
        return ForwardSpans(self.forward) if method == Method.PRODUCE_STREAM else None
