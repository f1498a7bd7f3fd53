"""SendSpan: a batch, or a transaction, on its way from the caller to the acknowledgement."""

from __future__ import annotations

from collections.abc import Iterable, Sequence

from opentelemetry.trace import Span, SpanContext

from quorumlog.client.base.arguments import Headers
from quorumlog.client.base.errors import Attempt
from quorumlog.client.base.metadata import BatchMetadata
from quorumlog.client.tracing.carrier import contexts_in, fields_of, headers_of, is_same, trace_in
from quorumlog.client.tracing.ending import fail
from quorumlog.proto.service_pb2 import BatchTrace


class SendSpan:
    """See the module. There is one only for what is sampled."""

    __slots__ = ("_has_left", "_headers", "_parent", "_span")

    def __init__(self, span: Span, parent: SpanContext) -> None:
        """`parent`: what the caller did."""
        self._span = span
        self._parent = parent
        self._headers = headers_of(span.get_span_context())
        self._has_left = False

    def wire(self, batch: int = 0) -> BatchTrace:
        """Return the span as a request names it for the batch at this position."""
        return BatchTrace(batch=batch, **fields_of(self._span.get_span_context()))

    def carried(self, headers: Headers) -> Headers:
        """Return a record's headers with this span, unless they name another one."""
        return headers if trace_in(headers) else (*headers, *self._headers)

    def link(self, headers: Iterable[Headers]) -> None:
        """Link to the spans that records name."""
        for context in contexts_in(headers):
            if not is_same(context, self._parent):
                self._span.add_link(context)

    def leaves(self, failed: Sequence[Attempt]) -> None:
        """A request takes it along. If that is a repeat, an event says so, and why. `failed`: so far."""
        if self._has_left:
            cause = f"{failed[-1].address}: {failed[-1].cause}" if failed else ""
            self._span.add_event("repeat", {"messaging.quorumlog.cause": cause})
        self._has_left = True

    def answered(self, address: str) -> None:
        """That node has answered."""
        host, _, port = address.rpartition(":")
        self._span.set_attribute("server.address", host.strip("[]"))
        if port.isdecimal():
            self._span.set_attribute("server.port", int(port))

    def end(self, count: int, result: BatchMetadata | None, error: BaseException | None) -> None:
        """The batch has its outcome."""
        if count > 1:
            self._span.set_attribute("messaging.batch.message_count", count)
        if result is not None:
            self._span.set_attribute("messaging.quorumlog.offset", result.offset)
        if error is not None:
            fail(self._span, error)
        self._span.end()
