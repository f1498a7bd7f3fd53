"""Deprecated: use `quorumlog.storage.repair.backfill`."""

from quorumlog.storage.repair.backfill import *  # noqa: F403 - an alias of the whole module
