"""Deprecated: use `quorumlog.storage.format.frame`."""

from quorumlog.storage.format.frame import *  # noqa: F403 - an alias of the whole module
