"""Deprecated: use `quorumlog.storage.catalogue.archived_topic`."""

from quorumlog.storage.catalogue.archived_topic import *  # noqa: F403 - an alias of the whole module
