"""A node's spans for requests that clients trace."""

from __future__ import annotations

from collections import deque
from collections.abc import Callable, Iterator, Sequence
from contextlib import contextmanager
from importlib import metadata
from typing import Final

from google.protobuf.message import DecodeError
from opentelemetry.context import Context
from opentelemetry.trace import (
    Span,
    SpanKind,
    Status,
    StatusCode,
    TracerProvider,
    get_current_span,
    set_span_in_context,
)
from opentelemetry.trace.propagation.tracecontext import TraceContextTextMapPropagator

from quorumlog.node.tracing.append_spans import AppendSpans
from quorumlog.proto.encode import TRACES_TAG
from quorumlog.proto.methods import Method
from quorumlog.proto.protocol import SPAN_SCHEMA
from quorumlog.proto.service_pb2 import BatchTrace, ProduceRequest, RequestTraces, TransactRequest

_PROPAGATOR: Final = TraceContextTextMapPropagator()
# Traced batches per request: each costs the node about seven spans, and any client can request them.
_TRACES_MAX: Final = 16
_PARENT_MAX: Final = 100  # characters: parsing a long one is very slow
_STATE_MAX: Final = 512  # the same for tracestate; the W3C requires propagating this much


class NodeTracer:
    """Creates a node's spans. `provider` decides which are sampled: by default those of sampled traces."""

    def __init__(self, provider: TracerProvider, node_id: str) -> None:
        self._tracer = provider.get_tracer(
            "quorumlog.node", metadata.version("quorumlog"), schema_url=SPAN_SCHEMA
        )
        self._node_id = node_id

    def produce(self, request: ProduceRequest) -> AppendSpans | None:
        """Return the span recorder for a request on its leader, or None if no batch is traced."""
        if not request.traces:
            return None
        batches = request.batches
        parents = {at: each for at, each in parents_in(request.traces).items() if at < len(batches)}
        return AppendSpans(self._tracer, self._node_id, parents, {at: batches[at].topic for at in parents})

    def transact(self, request: TransactRequest) -> AppendSpans | None:
        """Like `produce`, for a transaction, which counts as one batch."""
        if not request.traces:
            return None
        topics = {batch.topic for batch in request.batches}
        name = topics.pop() if len(topics) == 1 else ""
        return AppendSpans(self._tracer, self._node_id, parents_in(request.traces), {0: name})

    def forward(self, raw: bytes) -> tuple[bytes, list[Span]]:
        """Start a span for each traced batch of a request that is forwarded to the leader.

        Return the request with these spans in place of the client's.
        """
        try:
            parents = parents_in(RequestTraces.FromString(raw).traces)
        except DecodeError:  # the leader reports the error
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
        """Wrap the block in the span of a forwarded request, and yield the request to send."""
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
        """Return the span recorder for a stream relayed to the leader, or None if it appends nothing."""
        return ForwardSpans(self.forward) if method == Method.PRODUCE_STREAM else None


def parents_in(traces: Sequence[BatchTrace]) -> dict[int, Context]:
    """Return the context of each sampled batch, by its position in the request."""
    found = {}
    for trace in traces[-_TRACES_MAX:]:
        if len(trace.traceparent) > _PARENT_MAX:
            continue
        state = trace.tracestate if len(trace.tracestate) <= _STATE_MAX else ""
        context = _PROPAGATOR.extract({"traceparent": trace.traceparent, "tracestate": state})
        span = get_current_span(context).get_span_context()
        if span.is_valid and span.trace_flags.sampled:
            found[trace.batch] = context
    return found


def trace_of(span: Span, batch: int) -> BatchTrace:
    """Encode a span as the trace context of the batch at this position."""
    fields: dict[str, str] = {}
    _PROPAGATOR.inject(fields, set_span_in_context(span))
    return BatchTrace(batch=batch, **fields)


class ForwardSpans:
    """Spans of the requests relayed on one stream, whose responses are in order.

    `forward`: see NodeTracer.
    """

    def __init__(self, forward: Callable[[bytes], tuple[bytes, Sequence[Span]]]) -> None:
        self._forward = forward
        self._in_flight: deque[Sequence[Span]] = deque()  # an item for each request without a response

    def begin(self, request: bytes) -> bytes:
        """Record a request, and return it as it is sent to the leader."""
        spans: Sequence[Span] = ()
        if request.startswith(TRACES_TAG):  # otherwise it is not traced, and need not be parsed
            request, spans = self._forward(request)
        self._in_flight.append(spans)
        return request

    def answered(self) -> None:
        """Record the response to the oldest request."""
        for span in self._in_flight.popleft():
            span.end()

    def end(self) -> None:
        """Record that no more responses will arrive."""
        for spans in self._in_flight:
            for span in spans:
                span.set_status(Status(StatusCode.ERROR, "the stream ended before the response"))
                span.end()
        self._in_flight.clear()
