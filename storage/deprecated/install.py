"""Deprecated: use `quorumlog.storage.lifecycle.installation`."""

from quorumlog.storage.lifecycle.installation import *  # noqa: F403 - an alias of the whole module
