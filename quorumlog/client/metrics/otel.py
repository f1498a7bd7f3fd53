"""The metrics of all clients in this process, for OpenTelemetry."""

from __future__ import annotations

from collections.abc import Callable
from functools import partial

from opentelemetry.metrics import CallbackOptions, MeterProvider, Observation, get_meter_provider

from quorumlog.client.metrics import gauges
from quorumlog.client.metrics.catalogue import BUCKETS_S, COUNTERS, GAUGES, HISTOGRAMS, Metric
from quorumlog.client.metrics.meter import Registration, registrations


def register(provider: MeterProvider | None = None) -> Registration:
    """Export all current and future clients' metrics to a provider (default: the global one). Idempotent."""
    provider = provider or get_meter_provider()
    registration = _registration_of(provider)
    if registration is None:
        registration = _OpenTelemetry(provider)
        registrations.append(registration)
    return registration


class _OpenTelemetry(Registration):
    def __init__(self, provider: MeterProvider) -> None:
        self.provider = provider
        meter = provider.get_meter("quorumlog.client")
        self._recorders: dict[Metric, Callable[[float, dict[str, str]], None]] = {}
        for each in COUNTERS:
            self._recorders[each] = meter.create_counter(each.name, each.unit, each.help).add
        for each in HISTOGRAMS:
            self._recorders[each] = meter.create_histogram(
                each.name, each.unit, each.help, explicit_bucket_boundaries_advisory=BUCKETS_S
            ).record
        for each in GAUGES:
            observe = partial(_observe, provider, each)
            meter.create_observable_gauge(each.name, [observe], each.unit, each.help)

    def record(self, metric: Metric, amount: float, labels: tuple[str, ...]) -> None:
        self._recorders[metric](amount, _attributes(metric, labels))


def _registration_of(provider: MeterProvider) -> Registration | None:
    ours = (each for each in registrations if isinstance(each, _OpenTelemetry))
    return next((each for each in ours if each.provider is provider), None)


def _observe(provider: MeterProvider, metric: Metric, _: CallbackOptions) -> list[Observation]:
    if _registration_of(provider) is None:  # OpenTelemetry cannot remove a callback
        return []
    return [Observation(value, _attributes(metric, labels)) for labels, value in gauges.read(metric).items()]


def _attributes(metric: Metric, labels: tuple[str, ...]) -> dict[str, str]:
    return dict(zip(metric.labels, labels, strict=True))
