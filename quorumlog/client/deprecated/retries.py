"""Deprecated: use `quorumlog.client.base.retries`."""

from quorumlog.client.base.retries import *  # noqa: F403 - an alias of the whole module
