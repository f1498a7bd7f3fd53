"""Deprecated: use `quorumlog.storage.disk.stamp`."""

from quorumlog.storage.disk.stamp import *  # noqa: F403 - an alias of the whole module
