"""OpenTelemetry tracing for the client. It costs nothing in programs that do not use OpenTelemetry.

carrier.py     trace context as headers have it
activation.py  finds out whether the program makes spans, and traced() for its own loops
tracing.py     Tracing: makes the spans `receive`, `process` and `settle`
spans.py       SendSpan: a batch or a transaction in flight; ProcessSpan: records that are being processed

Names and attributes follow the semantic conventions for messaging in SCHEMA_URL's version. They are still in
development there.
"""
