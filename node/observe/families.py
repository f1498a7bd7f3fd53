"""Builds Prometheus metric families from current values."""

from __future__ import annotations

from collections.abc import Iterable, Mapping

from prometheus_client.core import CounterMetricFamily, GaugeMetricFamily, HistogramMetricFamily, Metric

from quorumlog.node.observe.catalogue import METRICS, PREFIX
from quorumlog.raft.base.histogram import Histogram

Labels = Mapping[str, str]


def gauge(name: str, samples: Iterable[tuple[Labels, float]]) -> Metric:
    """Return a Prometheus gauge named `quorumlog_<name>`."""
    metric = GaugeMetricFamily(PREFIX + name, METRICS[name].help)
    for labels, value in samples:
        metric.add_sample(metric.name, dict(labels), value)
    return metric


def counter(name: str, samples: Iterable[tuple[Labels, float]]) -> Metric:
    """Return a Prometheus counter named `quorumlog_<name>`. The name ends with `_total`."""
    metric = CounterMetricFamily(PREFIX + name, METRICS[name].help)
    for labels, value in samples:
        metric.add_sample(metric.name + "_total", dict(labels), value)
    return metric


def histogram(name: str, samples: Iterable[tuple[Labels, Histogram]]) -> Metric:
    """Return a Prometheus histogram of durations, named `quorumlog_<name>`."""
    metric = HistogramMetricFamily(PREFIX + name, METRICS[name].help)
    for labels, durations in samples:
        buckets = durations.cumulative()
        for bound, count in buckets:
            metric.add_sample(metric.name + "_bucket", {**labels, "le": bound}, count)
        metric.add_sample(metric.name + "_count", dict(labels), buckets[-1][1])
        metric.add_sample(metric.name + "_sum", dict(labels), durations.sum_s)
    return metric
