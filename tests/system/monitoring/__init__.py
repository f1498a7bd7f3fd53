"""A cluster as an operator watches it: with a real Prometheus and a real Alertmanager."""
