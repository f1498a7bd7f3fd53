"""Trace context in the headers of records: `traceparent` and `tracestate`, as the W3C defines them."""

from __future__ import annotations

from collections.abc import Iterable, Mapping
from typing import Any, Final

from opentelemetry.context import get_current
from opentelemetry.trace import (
    INVALID_SPAN_CONTEXT,
    NonRecordingSpan,
    SpanContext,
    get_current_span,
    set_span_in_context,
)
from opentelemetry.trace.propagation.tracecontext import TraceContextTextMapPropagator

from quorumlog.client.base.arguments import Headers, HeadersArgument

LINKS_MAX: Final = 128  # of a span: as many as OpenTelemetry's SDK keeps by default
_PARENT: Final = "traceparent"
# Longer values are ignored, because parsing them is slow.
_LENGTHS_MAX: Final = {"traceparent": 100, "tracestate": 512}
_FIELDS: Final = (_PARENT, "tracestate")
_PROPAGATOR: Final = TraceContextTextMapPropagator()


def fields_of(context: SpanContext) -> dict[str, str]:
    """Return the trace context fields of a span, or nothing if it is invalid."""
    fields: dict[str, str] = {}
    _PROPAGATOR.inject(fields, set_span_in_context(NonRecordingSpan(context)))
    return fields


def headers_of(context: SpanContext) -> Headers:
    """Return the trace context headers of a span, or nothing if it is invalid."""
    return tuple((name, value.encode()) for name, value in fields_of(context).items())


def is_same(one: SpanContext, other: SpanContext) -> bool:
    """Return whether both contexts identify the same span, even if one is remote."""
    return one.span_id == other.span_id and one.trace_id == other.trace_id


def trace_in(headers: Headers) -> Headers:
    """Return a record's trace context headers, if any, with lowercase names."""
    found = tuple((name.lower(), value) for name, value in headers if name.lower() in _FIELDS)
    return found if any(name == _PARENT for name, _ in found) else ()


def context_of(trace: Headers) -> SpanContext:
    """Parse a record's W3C trace headers. If they are missing or malformed, return an invalid context."""
    fields = {name: value.decode("latin-1") for name, value in trace if len(value) <= _LENGTHS_MAX[name]}
    return get_current_span(_PROPAGATOR.extract(fields)).get_span_context()


def contexts_in(headers: Iterable[Headers]) -> list[SpanContext]:
    """Return the distinct span contexts in the records' headers, at most LINKS_MAX."""
    found: dict[Headers, SpanContext] = {}
    for each in headers:
        if each and (trace := trace_in(each)) and trace not in found:
            context = context_of(trace)
            if context.is_valid:
                found[trace] = context
                if len(found) == LINKS_MAX:
                    break
    return list(found.values())


class _Newest:
    """Caches the headers of the last active span, because many consecutive records share one."""

    def __init__(self) -> None:
        self._known: tuple[SpanContext, Headers] = (INVALID_SPAN_CONTEXT, ())

    def headers(self) -> Headers:
        """Return the record headers that carry the active span's trace context."""
        context = get_current_span().get_span_context()
        known, headers = self._known
        if context is not known:
            headers = headers_of(context)
            self._known = context, headers
        return headers


_newest: Final = _Newest()


def with_active_span(value: Any, key: Any, headers: HeadersArgument) -> tuple[Any, Any, HeadersArgument]:
    """Return (value, key, headers), with the active span's trace context, if any, added to the headers."""
    if get_current():  # the fast path: in most programs no context is active
        return value, key, _with_own(headers)
    return value, key, headers


def _with_own(headers: HeadersArgument) -> HeadersArgument:
    own = _newest.headers()
    if not own:
        return headers
    if not headers:
        return own
    given = list(headers.items() if isinstance(headers, Mapping) else headers)
    if any(str(pair[0]).lower() in _FIELDS for pair in given if isinstance(pair, tuple) and pair):
        return given
    return [*given, *own]
