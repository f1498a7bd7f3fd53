"""Deprecated: use `quorumlog.storage.disk.files`."""

from quorumlog.storage.disk.files import *  # noqa: F403 - an alias of the whole module
