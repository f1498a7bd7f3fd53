"""Deprecated: use `quorumlog.storage.format.segment_header`."""

from quorumlog.storage.format.segment_header import *  # noqa: F403 - an alias of the whole module
