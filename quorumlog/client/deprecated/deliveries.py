"""Deprecated: use `quorumlog.client.producer.deliveries`."""

from quorumlog.client.producer.deliveries import *  # noqa: F403 - an alias of the whole module
