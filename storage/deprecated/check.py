"""Deprecated: use `quorumlog.storage.repair.check`."""

from quorumlog.storage.repair.check import *  # noqa: F403 - an alias of the whole module
from quorumlog.storage.repair.check import Neighbours

Place = Neighbours
