"""Deprecated: use `quorumlog.client.base.loop_thread`."""

from quorumlog.client.base.loop_thread import *  # noqa: F403 - an alias of the whole module
