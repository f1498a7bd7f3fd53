"""The way to the cluster: endpoints, channels, retries, TLS."""
