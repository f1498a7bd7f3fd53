"""Deprecated: use `quorumlog.storage.repair.backfill`."""

from quorumlog.storage.repair.backfill import *  # noqa: F403 - an alias of the whole module
from quorumlog.storage.repair.backfill import Backfill

Front = Backfill
