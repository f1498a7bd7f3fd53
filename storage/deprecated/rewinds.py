"""Deprecated: use `quorumlog.storage.format.rewinds`."""

from quorumlog.storage.format.rewinds import *  # noqa: F403 - an alias of the whole module
