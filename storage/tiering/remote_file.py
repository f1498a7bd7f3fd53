"""Deprecated: use `quorumlog.storage.format.remote_file`."""

from quorumlog.storage.format.remote_file import *  # noqa: F403 - an alias of the whole module
