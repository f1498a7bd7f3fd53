"""OpenTelemetry spans for sending and for processing records."""

from __future__ import annotations

from collections.abc import Iterable, Iterator, Sequence
from contextlib import AbstractContextManager, contextmanager, suppress

from opentelemetry.trace import Span, SpanContext, Status, StatusCode, use_span

from quorumlog.client.base.arguments import Headers
from quorumlog.client.base.errors import Attempt
from quorumlog.client.base.metadata import BatchMetadata
from quorumlog.client.tracing.carrier import contexts_in, fields_of, headers_of, is_same, trace_in
from quorumlog.proto.grpc_names import split_address
from quorumlog.proto.service_pb2 import BatchTrace


class SendSpan:
    """The span of a batch or transaction in flight. It exists only if it is sampled."""

    __slots__ = ("_has_left", "_headers", "_parent", "_span")

    def __init__(self, span: Span, parent: SpanContext) -> None:
        self._span = span
        self._parent = parent
        self._headers = headers_of(span.get_span_context())
        self._has_left = False

    def wire(self, batch: int = 0) -> BatchTrace:
        """Return this span's trace context as a protobuf message, for batch number `batch` of a request."""
        return BatchTrace(batch=batch, **fields_of(self._span.get_span_context()))

    def carried(self, headers: Headers) -> Headers:
        """Return a record's headers with this span's trace context added, unless they already have one."""
        return headers if trace_in(headers) else (*headers, *self._headers)

    def link(self, headers: Iterable[Headers]) -> None:
        """Link this span to the spans whose trace contexts are in the records' headers."""
        for context in contexts_in(headers):
            if not is_same(context, self._parent):
                self._span.add_link(context)

    def leaves(self, failed: Sequence[Attempt]) -> None:
        """Record a send attempt. For a retry, add a span event with the cause of the last failure."""
        if self._has_left:
            cause = f"{failed[-1].address}: {failed[-1].cause}" if failed else ""
            self._span.add_event("repeat", {"messaging.quorumlog.cause": cause})
        self._has_left = True

    def answered(self, address: str) -> None:
        """Record the address of the node that responded."""
        with suppress(ValueError):  # tracing must not fail a write
            host, port = split_address(address)
            self._span.set_attribute("server.address", host)
            self._span.set_attribute("server.port", port)

    def end(self, count: int, result: BatchMetadata | None, error: BaseException | None) -> None:
        """End the span with the batch's outcome."""
        if count > 1:
            self._span.set_attribute("messaging.batch.message_count", count)
        if result is not None:
            self._span.set_attribute("messaging.quorumlog.offset", result.offset)
        if error is not None:
            fail(self._span, error)
        self._span.end()


class ProcessSpan:
    """The span of records that the application is processing."""

    __slots__ = ("_span",)

    def __init__(self, span: Span) -> None:
        self._span = span

    def active(self) -> AbstractContextManager[None]:
        """Return a context manager that makes this span current."""
        return active(self._span)

    def ending(self) -> AbstractContextManager[None]:
        """Return a context manager that makes this span current, and ends it on exit."""
        return ending(self._span)

    def fail(self, error: BaseException | None) -> None:
        """Record an error on the span, unless it is None."""
        if error is not None:
            fail(self._span, error)

    def end(self, error: BaseException | None) -> None:
        """End the span when the application abandons the records."""
        self.fail(error)
        self._span.end()


@contextmanager
def active(span: Span) -> Iterator[None]:
    """Make a span current within the block."""
    with use_span(span, record_exception=False, set_status_on_exception=False):
        yield


@contextmanager
def ending(span: Span) -> Iterator[None]:
    """Make a span current within the block, and end it on exit, recording any exception."""
    try:
        with active(span):
            yield
    except BaseException as error:
        fail(span, error)
        raise
    finally:
        span.end()


def fail(span: Span, error: BaseException) -> None:
    """Record an error on a span."""
    span.set_attribute("error.type", type(error).__qualname__)
    span.set_status(Status(StatusCode.ERROR, str(error)))
