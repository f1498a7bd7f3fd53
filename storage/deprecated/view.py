"""Deprecated: use `quorumlog.storage.format.offset_index` and `quorumlog.storage.mapped_index`."""

from quorumlog.storage.format.offset_index import ActiveOffsetIndex, BatchRow, PartitionKey
from quorumlog.storage.mapped_index import MappedIndex

ActiveView = ActiveOffsetIndex
SealedView = MappedIndex

__all__ = ["ActiveView", "BatchRow", "PartitionKey", "SealedView"]
