"""Deprecated: use `quorumlog.storage.lifecycle.opening`."""

from quorumlog.storage.lifecycle.opening import *  # noqa: F403 - an alias of the whole module
from quorumlog.storage.lifecycle.opening import LogParts

Opened = LogParts
