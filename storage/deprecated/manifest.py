"""Deprecated: use `quorumlog.storage.format.manifest`."""

from quorumlog.storage.format.manifest import *  # noqa: F403 - an alias of the whole module
