"""Deprecated: use `quorumlog.storage.format.snapshot`."""

from quorumlog.storage.format.snapshot import *  # noqa: F403 - an alias of the whole module
