"""Deprecated: use `quorumlog.storage.lifecycle.active_segment`."""

from quorumlog.storage.lifecycle.active_segment import *  # noqa: F403 - an alias of the whole module
