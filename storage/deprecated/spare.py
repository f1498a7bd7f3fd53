"""Deprecated: use `quorumlog.storage.lifecycle.spare`."""

from quorumlog.storage.lifecycle.spare import *  # noqa: F403 - an alias of the whole module
