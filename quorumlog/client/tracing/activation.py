"""Finds out whether the program makes spans. Imports nothing of OpenTelemetry if the program has not."""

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
    """Return what makes a client's spans; None: the program has set no tracer provider by now."""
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
    """Return the function; None if the program has not imported OpenTelemetry.

    It never replaces a trace that the user has given, and does nothing while no span is active.
    """
    if "opentelemetry.trace" not in sys.modules:
        return None
    from quorumlog.client.tracing.carrier import with_active_span  # here, since it imports OpenTelemetry

    return with_active_span
