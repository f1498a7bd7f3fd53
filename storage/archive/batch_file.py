"""Deprecated: use `quorumlog.storage.catalogue.batch_file`."""

from quorumlog.storage.catalogue.batch_file import *  # noqa: F403 - an alias of the whole module
