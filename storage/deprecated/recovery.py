"""Deprecated: use `quorumlog.storage.lifecycle.recovery`."""

from quorumlog.storage.lifecycle.recovery import *  # noqa: F403 - an alias of the whole module
