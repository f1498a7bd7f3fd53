"""Deprecated: use `quorumlog.storage.archive.request`."""

from quorumlog.storage.archive.request import *  # noqa: F403 - an alias of the whole module
from quorumlog.storage.archive.request import RewriteFailed, RewriteRequest, RewriteResult

CondenseOrder = RewriteRequest
Condensed = RewriteResult
CondensingFailed = RewriteFailed
