"""Deprecated: use `quorumlog.storage.disk.procedure`."""

from quorumlog.storage.disk.procedure import *  # noqa: F403 - an alias of the whole module
