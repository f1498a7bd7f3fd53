"""The read-only HTTP listener: probes, metrics and the status page."""
