"""Deprecated: use `quorumlog.storage.format.offset_index`."""

from quorumlog.storage.format.offset_index import *  # noqa: F403 - an alias of the whole module
