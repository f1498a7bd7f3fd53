"""Deprecated: use `quorumlog.storage.mapped_index`."""

from quorumlog.storage.mapped_index import *  # noqa: F403 - an alias of the whole module
from quorumlog.storage.mapped_index import MappedIndex

SealedOffsetIndex = MappedIndex
