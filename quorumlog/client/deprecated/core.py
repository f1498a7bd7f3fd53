"""Deprecated: use `quorumlog.client.producer.core`."""

from quorumlog.client.producer.core import *  # noqa: F403 - an alias of the whole module
