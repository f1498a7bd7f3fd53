"""The function that adds the active span to the headers of records, for programs that use OpenTelemetry."""

from __future__ import annotations

import sys
from collections.abc import Callable
from typing import Any, TypeAlias

from quorumlog.client.base.arguments import HeadersArgument

# Takes a record's value, key and headers, and returns them as they are sent.
Prepare: TypeAlias = Callable[[Any, Any, HeadersArgument], tuple[Any, Any, HeadersArgument]]


def trace_injector() -> Prepare | None:
    """Return the function; None if the program has not imported OpenTelemetry.

    It never replaces a trace that the user has given, and does nothing while no span is active.
    """
    if "opentelemetry.trace" not in sys.modules:
        return None
    from quorumlog.client.tracing.carrier import with_active_span  # here, since it imports OpenTelemetry

    return with_active_span
