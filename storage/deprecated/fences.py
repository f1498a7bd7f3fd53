"""Deprecated: use `quorumlog.storage.lifecycle.quarantine`."""

from quorumlog.storage.lifecycle.quarantine import *  # noqa: F403 - an alias of the whole module
from quorumlog.storage.lifecycle.quarantine import Quarantine

Fences = Quarantine
