"""Turns on tracing for a client process and for nodes, with a real OTLP receiver."""

from __future__ import annotations

import os
from collections.abc import AsyncIterator, Iterator
from contextlib import asynccontextmanager, contextmanager
from typing import Final

from bench.limits import echo

SHARE: Final = 0.01
_ENDPOINT: Final = "OTEL_EXPORTER_OTLP_ENDPOINT"


@asynccontextmanager
async def sending_traces() -> AsyncIterator[None]:
    """Make the processes that start in the block, and this one, export their spans to a receiver."""
    async with echo() as ports:
        os.environ[_ENDPOINT] = f"http://127.0.0.1:{ports['grpc']}"
        try:
            yield
        finally:
            del os.environ[_ENDPOINT]


@contextmanager
def sampling() -> Iterator[None]:
    """Sample SHARE of the traces of this process. OpenTelemetry cannot be turned off again afterwards."""
    from opentelemetry import trace
    from opentelemetry.exporter.otlp.proto.grpc.trace_exporter import OTLPSpanExporter
    from opentelemetry.sdk.trace import TracerProvider
    from opentelemetry.sdk.trace.export import BatchSpanProcessor
    from opentelemetry.sdk.trace.sampling import ParentBasedTraceIdRatio

    provider = TracerProvider(ParentBasedTraceIdRatio(SHARE))
    provider.add_span_processor(BatchSpanProcessor(OTLPSpanExporter()))
    trace.set_tracer_provider(provider)
    try:
        yield
    finally:
        provider.shutdown()
