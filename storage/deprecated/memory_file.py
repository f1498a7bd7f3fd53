"""Deprecated: use `quorumlog.storage.disk.memory_file`."""

from quorumlog.storage.disk.memory_file import *  # noqa: F403 - an alias of the whole module
