"""A node's spans for requests that clients trace."""

from __future__ import annotations

import time
from collections import deque
from collections.abc import Awaitable, Callable, Iterator, Mapping, Sequence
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
    Tracer,
    TracerProvider,
    get_current_span,
    set_span_in_context,
)
from opentelemetry.trace.propagation.tracecontext import TraceContextTextMapPropagator

from quorumlog.node.machine.result import Refused
from quorumlog.proto.encode import TRACES_TAG
from quorumlog.proto.methods import Method
from quorumlog.proto.protocol import SPAN_SCHEMA
from quorumlog.proto.request_limits import LimitExceeded, check_in_steps
from quorumlog.proto.service_pb2 import BatchTrace, ProduceRequest, RequestTraces, TransactRequest
from quorumlog.raft.base.proposal import Committed
from quorumlog.raft.base.stages import EntryTimes

_PROPAGATOR: Final = TraceContextTextMapPropagator()
# Traced batches per request: each costs the node about seven spans, and any client can request them.
_TRACES_MAX: Final = 16
_PARENT_MAX: Final = 100  # characters: parsing a long one is very slow
_STATE_MAX: Final = 512  # the same for tracestate; the W3C requires propagating this much


class NodeTracer:
    """Creates a node's OpenTelemetry spans for the writes that clients trace."""

    def __init__(self, provider: TracerProvider, node_id: str) -> None:
        self._tracer = provider.get_tracer(
            "quorumlog.node", metadata.version("quorumlog"), schema_url=SPAN_SCHEMA
        )
        self._node_id = node_id

    def produce(self, request: ProduceRequest) -> AppendSpans | None:
        """Return the span recorder for a produce request on the leader, or None if it is not traced."""
        if not request.traces:
            return None
        batches = request.batches
        parents = {at: each for at, each in parents_in(request.traces).items() if at < len(batches)}
        return AppendSpans(self._tracer, self._node_id, parents, {at: batches[at].topic for at in parents})

    def transact(self, request: TransactRequest) -> AppendSpans | None:
        """Return the span recorder for a transaction on the leader, or None if it is not traced."""
        if not request.traces:
            return None
        topics = {batch.topic for batch in request.batches}
        name = topics.pop() if len(topics) == 1 else ""
        return AppendSpans(self._tracer, self._node_id, parents_in(request.traces), {0: name})

    def forward(self, raw: bytes) -> tuple[bytes, list[Span]]:
        """Start a span for each traced batch of a request that is forwarded to the leader.

        Return (request, spans). The returned request makes the leader's spans children of the new ones.
        """
        try:
            for _ in check_in_steps(RequestTraces, raw):
                pass  # it reads only the top level, where the limits allow few steps
            parents = parents_in(RequestTraces.FromString(raw).traces)
        except (DecodeError, LimitExceeded):  # the leader reports the error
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
        """Trace the forwarding of a write to the leader. Yield the request with the new trace context."""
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
        """Return the span recorder for a produce stream proxied to the leader; None for other streams."""
        return ForwardSpans(self.forward) if method == Method.PRODUCE_STREAM else None


def parents_in(traces: Sequence[BatchTrace]) -> dict[int, Context]:
    """Return the trace context of each batch whose trace is sampled, by its position in the request."""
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
    """Encode a span's trace context for a produce request. `batch` is the traced batch's index in it."""
    fields: dict[str, str] = {}
    _PROPAGATOR.inject(fields, set_span_in_context(span))
    return BatchTrace(batch=batch, **fields)


class ForwardSpans:
    """Traces each request that a follower proxies to the leader on one stream, until its response."""

    def __init__(self, forward: Callable[[bytes], tuple[bytes, Sequence[Span]]]) -> None:
        self._forward = forward
        self._in_flight: deque[Sequence[Span]] = deque()  # an item for each request without a response

    def begin(self, request: bytes) -> bytes:
        """Start the spans of a proxied request, and return the request with their trace context."""
        spans: Sequence[Span] = ()
        if request.startswith(TRACES_TAG):  # otherwise it is not traced, and need not be parsed
            request, spans = self._forward(request)
        self._in_flight.append(spans)
        return request

    def answered(self) -> None:
        """End the spans of the oldest pending request, because the leader has responded to it."""
        for span in self._in_flight.popleft():
            span.end()

    def end(self) -> None:
        """End the spans of all unanswered requests with an error, because the stream has closed."""
        for spans in self._in_flight:
            for span in spans:
                span.set_status(Status(StatusCode.ERROR, "the stream ended before the response"))
                span.end()
        self._in_flight.clear()


class AppendSpans:
    """The spans of one request's batches on the leader. It is created when the request arrives.

        append orders                  from the request to the result
        |- queue                       until the batch is in the leader's log
        |- sync                        until the leader has it on its disk
        |- replicate n2                until that node has confirmed it, if it did before the result
        `- apply                       from the commit to the result

    Spans are created from the entry's times once the result is known, so replication needs no tracing code.
    """

    def __init__(
        self, tracer: Tracer, node_id: str, parents: Mapping[int, Context], topics: Mapping[int, str]
    ) -> None:
        """Start timing a request. `parents` and `topics` give each batch's trace context and topic name."""
        self._tracer = tracer
        self._node_id = node_id
        self._parents = parents
        self._topics = topics
        self._began_s = time.monotonic()

    async def follow(self, position: int, outcome: Awaitable[Committed]) -> Committed:
        """Await and return a batch's outcome, and create its spans. Raises what `outcome` raises."""
        try:
            committed = await outcome
        except Exception as error:
            self._end(position, EntryTimes(), {}, type(error).__name__, str(error))
            raise
        attributes = {"quorumlog.raft_index": committed.index, "quorumlog.raft_term": committed.term}
        refused = committed.result if isinstance(committed.result, Refused) else None
        if refused is None:
            self._end(position, committed.times, attributes)
        else:
            self._end(position, committed.times, attributes, str(refused.reason), refused.message)
        return committed

    def _end(
        self,
        position: int,
        times: EntryTimes,
        attributes: Mapping[str, int],
        error: str = "",
        message: str = "",
    ) -> None:
        parent = self._parents.get(position)
        if parent is None:
            return
        epoch_s = time.time() - time.monotonic()  # of the monotonic clock
        topic = self._topics.get(position, "")
        span = self._tracer.start_span(
            f"append {topic}".rstrip(),
            parent,
            SpanKind.SERVER,
            {"quorumlog.node_id": self._node_id, **attributes},
            start_time=_ns(epoch_s + self._began_s),
        )
        if topic:
            span.set_attribute("messaging.destination.name", topic)
        if error:
            span.set_attribute("error.type", error)
            span.set_status(Status(StatusCode.ERROR, message))
        if span.is_recording():
            inner = set_span_in_context(span, Context())
            for name, from_s, to_s in self._stages(times):
                stage = self._tracer.start_span(name, inner, start_time=_ns(epoch_s + from_s))
                stage.end(_ns(epoch_s + to_s))
        span.end(_ns(epoch_s + (times.applied_s or time.monotonic())))

    def _stages(self, times: EntryTimes) -> Iterator[tuple[str, float, float]]:
        """Yield the stages of an append that were observed (queue, sync and so on), with their times."""
        if not times.appended_s:
            return
        yield "queue", min(self._began_s, times.appended_s), times.appended_s
        for node_id, held_s in times.held_s.items():
            yield "sync" if node_id == self._node_id else f"replicate {node_id}", times.appended_s, held_s
        if times.committed_s:
            yield "apply", times.committed_s, times.applied_s


def _ns(time_s: float) -> int:
    return int(time_s * 1e9)
