"""Deprecated: use `quorumlog.storage.format.watermark`."""

from quorumlog.storage.format.watermark import *  # noqa: F403 - an alias of the whole module
