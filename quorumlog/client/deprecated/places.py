"""Deprecated: use `quorumlog.client.base.topic_partition`."""

from quorumlog.client.base.topic_partition import *  # noqa: F403 - an alias of the whole module

Place = tuple[str, int]  # a topic and a partition
