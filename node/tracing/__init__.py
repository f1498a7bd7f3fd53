"""OpenTelemetry tracing of a node. It is active only if an OTLP endpoint or tracer provider is set up.

    exporting.py    exports the process's spans, configured by the standard environment variables
    node_tracer.py  creates the node's spans for requests that clients trace

A node starts no traces of its own. An untraced request costs one comparison.
"""
