"""Terminal and machine-readable output. Nothing here parses options or contacts a cluster."""
