"""OpenTelemetry tracing of a node, if the environment names a receiver. Otherwise nothing is imported.

exporting.py       sends the spans of a node's process, by the standard environment variables
node_tracer.py     NodeTracer: makes the node's spans for requests that clients trace
append_spans.py    AppendSpans: batches on their leader: queue, sync, replicate, apply

A node starts no traces of its own. An untraced request costs one comparison.
"""
