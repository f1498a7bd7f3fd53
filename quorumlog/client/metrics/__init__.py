"""Opt-in metrics of all clients in a process. No metrics library is imported unless it is used.

    from quorumlog.client.metrics import prometheus      # or: otel
    prometheus.register()

    catalogue.py     the name, unit and labels of each metric
    meter.py         records a client's counters and histograms
    gauges.py        buffer sizes and lag, computed when they are scraped
    prometheus.py    the exporter for prometheus_client
    otel.py          the exporter for OpenTelemetry

Metrics are updated per batch or request, never per record, and cost almost nothing until register().
"""
