"""OpenTelemetry tracing for the client. It costs nothing in programs that do not use OpenTelemetry.

carrier.py     trace context in record headers
activation.py  detects whether tracing is enabled; traced(), for the application's own loops
tracing.py     Tracing: creates the spans `receive`, `process` and `settle`
spans.py       SendSpan: a batch or a transaction in flight; ProcessSpan: records that are being processed

Span names and attributes follow OpenTelemetry's semantic conventions for messaging, which are not yet stable.
"""
