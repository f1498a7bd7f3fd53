"""The metrics of all clients in this process, for prometheus_client."""

from __future__ import annotations

from collections.abc import Iterator

import prometheus_client
from prometheus_client import REGISTRY, CollectorRegistry, Counter, Histogram
from prometheus_client.core import GaugeMetricFamily
from prometheus_client.registry import Collector

from quorumlog.client.metrics import gauges
from quorumlog.client.metrics.catalogue import BUCKETS_S, COUNTERS, GAUGES, HISTOGRAMS, Metric
from quorumlog.client.metrics.meter import Registration, registrations

_SUFFIXES = {"s": "_seconds", "By": "_bytes"}


def register(registry: CollectorRegistry = REGISTRY) -> Registration:
    """Export the metrics of all current and future clients to a Prometheus registry. Idempotent."""
    for each in registrations:
        if isinstance(each, _Prometheus) and each.registry is registry:
            return each
    registration = _Prometheus(registry)
    registry.register(registration)
    registrations.append(registration)
    return registration


class _Prometheus(Registration, Collector):
    def __init__(self, registry: CollectorRegistry) -> None:
        self.registry = registry
        self._counters = {
            each: Counter(family_name(each), each.help, each.labels, registry=None) for each in COUNTERS
        }
        self._histograms = {
            each: Histogram(family_name(each), each.help, each.labels, registry=None, buckets=BUCKETS_S)
            for each in HISTOGRAMS
        }

    def record(self, metric: Metric, amount: float, labels: tuple[str, ...]) -> None:
        if metric in self._counters:
            self._counters[metric].labels(*labels).inc(amount)
        else:
            self._histograms[metric].labels(*labels).observe(amount)

    def collect(self) -> Iterator[prometheus_client.Metric]:
        for instrument in (*self._counters.values(), *self._histograms.values()):
            yield from instrument.collect()
        for metric in GAUGES:
            family = GaugeMetricFamily(family_name(metric), metric.help, labels=metric.labels)
            for labels, value in gauges.read(metric).items():
                family.add_metric(labels, value)
            yield family

    def close(self) -> None:
        if self in registrations:
            self.registry.unregister(self)
        super().close()


def family_name(metric: Metric) -> str:
    """Return a metric's name in Prometheus, without the `_total` of a counter."""
    return metric.name.replace(".", "_") + _SUFFIXES.get(metric.unit, "")
