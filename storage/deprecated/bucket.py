"""Deprecated: use `quorumlog.storage.tiering.bucket`."""

from quorumlog.storage.tiering.bucket import *  # noqa: F403 - an alias of the whole module
