"""Deprecated: use `quorumlog.client.producer.partitioner`."""

from quorumlog.client.producer.partitioner import *  # noqa: F403 - an alias of the whole module
