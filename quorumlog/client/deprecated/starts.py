"""Deprecated: use `quorumlog.client.consumer.starts`."""

from quorumlog.client.consumer.starts import *  # noqa: F403 - an alias of the whole module
