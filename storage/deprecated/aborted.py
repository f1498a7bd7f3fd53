"""Deprecated: use `quorumlog.storage.format.aborted`."""

from quorumlog.storage.format.aborted import *  # noqa: F403 - an alias of the whole module
