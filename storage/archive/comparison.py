"""Deprecated: use `quorumlog.storage.archive.rewrite_check`."""

from quorumlog.storage.archive.rewrite_check import *  # noqa: F403 - an alias of the whole module
from quorumlog.storage.archive.rewrite_check import RewriteCheck

Comparison = RewriteCheck
