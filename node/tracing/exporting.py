"""Exports this process's spans over OTLP, configured by the standard environment variables.

It is on if OTEL_EXPORTER_OTLP_ENDPOINT or OTEL_EXPORTER_OTLP_TRACES_ENDPOINT is set. OpenTelemetry reads the
others: the sampler, the service's name, certificates, limits.
"""

from __future__ import annotations

import logging
import threading
from collections.abc import Mapping
from typing import TYPE_CHECKING, Final

if TYPE_CHECKING:
    from opentelemetry.sdk.trace import TracerProvider

logger = logging.getLogger(__name__)

_ENDPOINTS: Final = ("OTEL_EXPORTER_OTLP_TRACES_ENDPOINT", "OTEL_EXPORTER_OTLP_ENDPOINT")
_PROTOCOLS: Final = ("OTEL_EXPORTER_OTLP_TRACES_PROTOCOL", "OTEL_EXPORTER_OTLP_PROTOCOL")
# How long a stopping node waits for an unresponsive receiver.
_LAST_S: Final = 2.0


class SpanExport:
    """A running span exporter."""

    def __init__(self, provider: TracerProvider) -> None:
        self._provider = provider

    def stop(self) -> None:
        """Flush the remaining spans, and drop them if the collector does not accept them soon."""
        ending = threading.Thread(target=self._provider.shutdown, name="last-spans", daemon=True)
        ending.start()
        ending.join(_LAST_S)


def export_spans(node_id: str, environment: Mapping[str, str]) -> SpanExport | None:
    """Start exporting spans if the environment sets an OTLP endpoint. If that fails, log the reason."""
    endpoint = next((name for name in _ENDPOINTS if environment.get(name)), None)
    is_off = environment.get("OTEL_SDK_DISABLED", "").lower() == "true"
    if endpoint is None or is_off or environment.get("OTEL_TRACES_EXPORTER") == "none":
        return None
    protocol = next((environment[name] for name in _PROTOCOLS if environment.get(name)), "grpc")
    if protocol != "grpc":
        logger.warning(
            "tracing is off: nodes export only with grpc, but the OTLP protocol is set to %r", protocol
        )
        return None
    try:
        provider = _provider(node_id)
    except ImportError:
        logger.warning(
            'tracing is off: %s is set, but OpenTelemetry is missing; run: pip install "quorumlog[otel]"',
            endpoint,
        )
        return None
    except Exception as error:  # noqa: BLE001 - whatever OpenTelemetry says to its variables: the node serves
        logger.warning("tracing is off: invalid OpenTelemetry environment variables: %s", error)
        return None
    logger.info("sending traces to %s", environment[endpoint])
    return SpanExport(provider)


def _provider(node_id: str) -> TracerProvider:
    """Create this process's tracer provider. Raises ImportError, and what OpenTelemetry raises."""
    from opentelemetry import trace
    from opentelemetry.exporter.otlp.proto.grpc.trace_exporter import OTLPSpanExporter
    from opentelemetry.sdk.resources import OTELResourceDetector, Resource
    from opentelemetry.sdk.trace import TracerProvider
    from opentelemetry.sdk.trace.export import BatchSpanProcessor

    defaults = {"service.name": "quorumlog", "service.instance.id": node_id}
    given = OTELResourceDetector().detect().attributes
    attributes = {name: given.get(name, default) for name, default in defaults.items()}
    provider = TracerProvider(resource=Resource.create(attributes), shutdown_on_exit=False)
    provider.add_span_processor(BatchSpanProcessor(OTLPSpanExporter()))
    trace.set_tracer_provider(provider)
    return provider
