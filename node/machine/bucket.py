"""The URL of the cluster's bucket, which topics and archives check. archive/tiering.py changes it."""

from __future__ import annotations

from typing import Final

from quorumlog.node.machine.part import Part, Parts

BUCKET: Final = "tiering.bucket"
FORMER_BUCKETS: Final = "tiering.former_buckets"
NOT_WITH_COMPACTION: Final = (
    "a compacted topic cannot be tiered, because each compaction would have to download its history"
)


class Bucket(Part):
    """Holds the setting `tiering.bucket`."""

    def __init__(self, _parts: Parts) -> None:
        self.url = ""  # s3://BUCKET/PREFIX
