"""Deprecated: use `quorumlog.storage.repair.copy`."""

from quorumlog.storage.repair.copy import *  # noqa: F403 - an alias of the whole module
