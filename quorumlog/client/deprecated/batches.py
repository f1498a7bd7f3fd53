"""Deprecated: use the modules that this one imports."""

from quorumlog.client.base.arguments import Headers
from quorumlog.client.base.metadata import BatchMetadata, RecordMetadata
from quorumlog.client.producer.batch import Batch

PendingBatch = Batch

__all__ = ["BatchMetadata", "Headers", "PendingBatch", "RecordMetadata"]
