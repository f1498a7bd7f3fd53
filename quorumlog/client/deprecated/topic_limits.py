"""Deprecated: use `quorumlog.client.admin.topic_limits`."""

from quorumlog.client.admin.topic_limits import *  # noqa: F403 - an alias of the whole module
