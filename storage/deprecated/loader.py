"""Deprecated: use `quorumlog.storage.disk.loader`."""

from quorumlog.storage.disk.loader import *  # noqa: F403 - an alias of the whole module
