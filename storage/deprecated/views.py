"""Deprecated: use `quorumlog.storage.catalogue.located` and `quorumlog.storage.offset_index_set`."""

from quorumlog.storage.catalogue.located import Located
from quorumlog.storage.offset_index_set import OffsetIndexSet, OffsetIndexSource

Views = OffsetIndexSet
ViewSource = OffsetIndexSource

__all__ = ["Located", "ViewSource", "Views"]
