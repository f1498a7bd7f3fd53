"""Deprecated: use `quorumlog.storage.lifecycle.segment_directory`."""

from quorumlog.storage.lifecycle.segment_directory import *  # noqa: F403 - an alias of the whole module
