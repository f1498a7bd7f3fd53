"""Spans of a node, by OpenTelemetry, if the environment names a receiver. Without it nothing is imported.

exporting.py       sends the spans of a node's process, by the standard environment variables
node_tracer.py     NodeTracer: makes the node's spans for requests that clients trace
append_spans.py    AppendSpans: batches on their leader: queue, sync, replicate, apply

A node begins no trace of its own. What clients do not trace costs it one comparison per request.
"""
