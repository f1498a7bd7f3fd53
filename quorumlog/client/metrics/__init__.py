"""Opt-in metrics of all clients in a process. No metrics library is imported unless it is used.

    from quorumlog.client.metrics import prometheus      # or: otel
    prometheus.register()

    catalogue.py     every metric once: name, unit, labels
    meter.py         Meter: a client reports its events here, for each Registration
    gauges.py        buffers and lag, computed when a library collects them
    prometheus.py    prometheus_client
    otel.py          OpenTelemetry

An event is a batch, a response or a call, never a single record. Without a registration it costs a check of
an empty list.
"""
