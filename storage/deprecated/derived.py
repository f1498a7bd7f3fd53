"""Deprecated: use `quorumlog.storage.lifecycle.derived_files`."""

from quorumlog.storage.lifecycle.derived_files import *  # noqa: F403 - an alias of the whole module
