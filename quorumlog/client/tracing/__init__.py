"""OpenTelemetry tracing for the client. It costs nothing in programs that do not use OpenTelemetry.

carrier.py     trace context in record headers
activation.py  detects whether tracing is enabled; traced(), for the application's own loops
tracing.py     Tracing: creates the spans `receive`, `process` and `settle`
spans.py       SendSpan: a batch or a transaction in flight; ProcessSpan: records that are being processed

Names and attributes follow the semantic conventions for messaging in SCHEMA_URL's version. They are still in
development there.
"""
