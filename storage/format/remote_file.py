"""An archive file in the object store: its name, and the pieces in which it is downloaded."""

from __future__ import annotations

import re
from array import array
from typing import Final, NamedTuple

BLOCK_BYTES: Final = 4 << 20  # per request: boto3 takes about 2 ms of CPU for each
_NAME: Final = re.compile(r"((?:[0-9a-f]{2})+)/([0-9]+)/([0-9]{20})-([0-9]+)\.data")


class ObjectName(NamedTuple):
    """Identifies an upload. No two entries can publish the same one, so an obsolete object stays obsolete."""

    folder: bytes  # of one cluster
    topic_id: int
    stub: int  # the content hash of the stub
    replaces: int  # Raft index of the topic's file list that the upload was to change

    def __str__(self) -> str:
        return f"{prefix_of(self.folder, self.topic_id, self.stub)}{self.replaces}.data"

    @classmethod
    def parse(cls, name: str) -> ObjectName | None:
        """Return the fields of an object's name, or None if tiered storage did not create the object."""
        if (match := _NAME.fullmatch(name)) is None:
            return None
        return cls(bytes.fromhex(match[1]), int(match[2]), int(match[3]), int(match[4]))


def prefix_of(folder: bytes, topic_id: int | None = None, stub: int | None = None) -> str:
    """Return how the names of a cluster's, a topic's or a stub's objects begin."""
    topic = "" if topic_id is None else f"{topic_id}/"
    return f"{folder.hex()}/{topic}{'' if stub is None else f'{stub:020}-'}"


def refills_of(folder: bytes, topic_id: int) -> str:
    """Return how the names of the backup files begin that were uploaded to repair a topic."""
    return f"{prefix_of(folder, topic_id)}refill-"


def claims_of(folder: bytes) -> str:
    """Return the prefix of the objects by which clusters show that they use a folder."""
    return f"{prefix_of(folder)}used-by-"


class RemoteFile(NamedTuple):
    """An object, divided into numbered *pieces*: blocks of batches, and last the offset index."""

    name: ObjectName
    size: int
    index_position: int
    block_bytes: int
    crcs: array[int]  # by piece

    @property
    def index_piece(self) -> int:
        """The number of the piece that holds the offset index and the footer."""
        return len(self.crcs) - 1

    def span(self, piece: int) -> tuple[int, int]:
        """Return a piece's first position, and the position after it."""
        if piece == self.index_piece:
            return self.index_position, self.size
        return piece * self.block_bytes, min((piece + 1) * self.block_bytes, self.index_position)

    def blocks(self, first: int, end: int) -> range:
        """Return the pieces that hold the batches from position `first` to before `end`."""
        return range(first // self.block_bytes, -(-end // self.block_bytes)) if first < end else range(0)
