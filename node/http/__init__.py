"""The HTTP listener: probes, metrics, the status page, and optionally records (api/)."""
