"""Builds Prometheus metric families from current values."""

from __future__ import annotations

from collections.abc import Iterable, Mapping
from typing import Final

from prometheus_client.core import CounterMetricFamily, GaugeMetricFamily, HistogramMetricFamily, Metric

from quorumlog.raft.base.histogram import Histogram

PREFIX: Final = "quorumlog_"

Labels = Mapping[str, str]


def gauge(name: str, help_: str, samples: Iterable[tuple[Labels, float]]) -> Metric:
    """Return a Prometheus gauge named `quorumlog_<name>`."""
    metric = GaugeMetricFamily(PREFIX + name, help_)
    for labels, value in samples:
        metric.add_sample(metric.name, dict(labels), value)
    return metric


def counter(name: str, help_: str, samples: Iterable[tuple[Labels, float]]) -> Metric:
    """Return a Prometheus counter named `quorumlog_<name>_total`."""
    metric = CounterMetricFamily(PREFIX + name, help_)
    for labels, value in samples:
        metric.add_sample(metric.name + "_total", dict(labels), value)
    return metric


def histogram(name: str, help_: str, samples: Iterable[tuple[Labels, Histogram]]) -> Metric:
    """Return a Prometheus histogram of durations, named `quorumlog_<name>`."""
    metric = HistogramMetricFamily(PREFIX + name, help_)
    for labels, durations in samples:
        buckets = durations.cumulative()
        for bound, count in buckets:
            metric.add_sample(metric.name + "_bucket", {**labels, "le": bound}, count)
        metric.add_sample(metric.name + "_count", dict(labels), buckets[-1][1])
        metric.add_sample(metric.name + "_sum", dict(labels), durations.sum_s)
    return metric
