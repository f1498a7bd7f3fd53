"""Deprecated: use `quorumlog.storage.catalogue.located`."""

from quorumlog.storage.catalogue.located import *  # noqa: F403 - an alias of the whole module
