"""Deprecated: use `quorumlog.storage.lifecycle.log_options`."""

from quorumlog.storage.lifecycle.log_options import *  # noqa: F403 - an alias of the whole module
