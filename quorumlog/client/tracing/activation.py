"""Detects whether the application uses tracing, without importing OpenTelemetry unless it already has."""

from __future__ import annotations

import sys
from collections.abc import Callable, Sequence
from contextlib import AbstractContextManager, nullcontext
from functools import lru_cache
from typing import TYPE_CHECKING, Any, TypeAlias

from quorumlog.client.base.arguments import HeadersArgument
from quorumlog.client.base.records import Record

if TYPE_CHECKING:
    from quorumlog.client.tracing.tracing import Tracing

# Takes a record's value, key and headers, and returns them as they are sent.
Prepare: TypeAlias = Callable[[Any, Any, HeadersArgument], tuple[Any, Any, HeadersArgument]]


def tracing_of(client_id: str) -> Tracing | None:
    """Return a client's Tracing, or None if the application has not set a tracer provider yet."""
    api = sys.modules.get("opentelemetry.trace")
    if api is None:
        return None
    provider = api.get_tracer_provider()
    return None if isinstance(provider, api.ProxyTracerProvider) else _made(provider, client_id)


def traced(
    record: Record[Any, Any] | Sequence[Record[Any, Any]], group: str = ""
) -> AbstractContextManager[None]:
    """Return a context manager that wraps its block in an OpenTelemetry `process` span for the records.

        for record in consumer:
            with traced(record, group="billing"):
                ...

    The span continues the record's trace, if it has one, and is the parent of spans started and records sent
    in the block. Without a tracer provider, this does nothing. Handlers that the client calls already run in
    such a span.
    """
    tracing = tracing_of("")
    if tracing is None:
        return nullcontext()
    return tracing.processing([record] if isinstance(record, Record) else record, group)


@lru_cache(maxsize=16)  # traced() asks for each record
def _made(provider: Any, client_id: str) -> Tracing:
    from quorumlog.client.tracing.tracing import Tracing  # here, since it imports OpenTelemetry

    return Tracing(provider, client_id)


def trace_injector() -> Prepare | None:
    """Return a function that adds the active span to a record, or None if OpenTelemetry is not imported.

    The function never replaces trace headers that the user has set, and does nothing while no span is active.
    """
    if "opentelemetry.trace" not in sys.modules:
        return None
    from quorumlog.client.tracing.carrier import with_active_span  # here, since it imports OpenTelemetry

    return with_active_span
