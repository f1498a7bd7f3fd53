"""Cursor: a position in one or all partitions of a topic, as text. Only this module knows its form.

    CLUSTER.TOPIC.2.12                the ids of the cluster and the topic, a partition, and its next offset
    CLUSTER.TOPIC.all.7-0-12          the next offset of each partition
    CRC_CLUSTER.TOPIC.all.7-0-12.1    with a checksum, and the partition whose turn is next, unless that is 0
    CLUSTER.TOPIC.all.7-00-012        a leading zero marks a partition that the read has not begun
    kKEY.CLUSTER.TOPIC.all.7-0-12     the read follows one key, which is in URL-safe base64
    rKEY.CLUSTER.TOPIC.all.7-0-12     the same in reverse: it continues before these offsets
    s90.CLUSTER.TOPIC.2.12            the Raft index at which a read of a compacted topic began; after any key

The first two are the ids of event streams. Clients store cursors, so every form stays valid.
Other cursors start with a checksum, because one that is cut short would be a valid, earlier position.
The key comes first, so that cutting a cursor short cannot remove it.
No form needs escaping in a URL, a header, JSON or a shell.
"""

from __future__ import annotations

import re
from base64 import urlsafe_b64decode, urlsafe_b64encode
from collections.abc import Sequence
from dataclasses import dataclass
from functools import partial
from typing import Final

from quorumlog.node.base.refusal import Refusal
from quorumlog.node.base.session_tokens import check_cluster_id
from quorumlog.node.machine.topics import MAX_PARTITIONS_PER_TOPIC, Topics
from quorumlog.node.reading.freshness import why_no_reads
from quorumlog.node.service.topic_read import TopicRead
from quorumlog.proto.checksum import crc32c
from quorumlog.proto.reason import Reason
from quorumlog.raft.consensus import Consensus

KEY_BYTES_MAX: Final = 512  # every cursor and event id of the read contains the key
_ALL: Final = "all"
_KEY: Final = f"[A-Za-z0-9_-]{{0,{-(-KEY_BYTES_MAX * 4 // 3)}}}"
_OFFSET: Final = "[0-9]{1,19}"  # it fits 64 bits
# Every part is bounded, so a cursor has at most 21 kB, and longer text is not even scanned.
PATTERN: Final = re.compile(
    rf"([0-9a-f]{{8}}_)?(?:([kr])({_KEY})\.)?(?:s({_OFFSET})\.)?"
    rf"([0-9a-f]{{32}}|)\.([1-9][0-9]{{0,18}})\.(?:([0-9]{{1,9}})\.({_OFFSET})|"
    rf"{_ALL}\.({_OFFSET}(?:-{_OFFSET}){{0,{MAX_PARTITIONS_PER_TOPIC - 1}}})(?:\.([0-9]{{1,9}}))?)"
)


@dataclass(frozen=True, slots=True)
class Cursor:
    """Where a read continues."""

    cluster_id: bytes  # empty for a cluster without one
    topic_id: int
    partition: int | None  # None: all
    offsets: Sequence[int]
    turn: int = 0  # it travels with the reader, so that separate calls on any nodes starve no partition
    unbegun: frozenset[int] = frozenset()  # the partitions that start at their oldest record, if it is later
    key: bytes | None = None
    is_reverse: bool = False
    began: int = 0  # see TopicRead

    @classmethod
    def of(cls, cluster_id: bytes, read: TopicRead) -> Cursor:
        """Return the position of a read."""
        offsets = list(read.offsets.values())
        unbegun = frozenset(read.unbegun)
        return cls(
            cluster_id,
            read.topic.topic_id,
            read.partition,
            offsets,
            read.turn,
            unbegun,
            read.key,
            read.is_reverse,
            read.began_for_cursor,
        )

    @classmethod
    def parse(cls, text: str, field: str = "cursor") -> Cursor:
        """Raise Refusal (BAD_REQUEST), which names `field`, unless the text is a cursor."""
        match = PATTERN.fullmatch(text)
        if match is None:
            raise _malformed(field)
        checksum, direction, key_text, began, cluster_id, topic_id, *position = match.groups()
        partition, offset, offsets, turn = position
        if checksum and checksum != _checksum(text.removeprefix(checksum)):
            raise _malformed(field)
        ids = bytes.fromhex(cluster_id), int(topic_id)
        key = None if key_text is None else _decoded(key_text, field)
        make = partial(cls, *ids, key=key, is_reverse=direction == "r", began=int(began or 0))
        if partition:
            return make(int(partition), [int(offset)], 0, _marked([offset], int(partition)))
        texts = offsets.split("-")
        cursor = make(None, list(map(int, texts)), int(turn or 0), _marked(texts, 0))
        if cursor.turn > cursor.last_partition:
            raise _malformed(field)
        return cursor

    def __str__(self) -> str:
        text = self.event_id + (f".{self.turn}" if self.turn else "")
        return _checksum(text) + text

    @property
    def event_id(self) -> str:
        return self._head + "-".join(self._offset_texts())

    def template(self, partition: int) -> bytes:
        """Return an event id with `%d` for one partition's offset, to format many of them cheaply."""
        offsets = self._offset_texts()
        offsets[partition if self.partition is None else 0] = "%d"
        return (self._head + "-".join(offsets)).encode()

    def _offset_texts(self) -> list[str]:
        texts = list(map(str, self.offsets))
        for number in self.unbegun:
            position = number if self.partition is None else 0
            texts[position] = f"0{texts[position]}"
        return texts

    @property
    def _head(self) -> str:
        key = "" if self.key is None else f"{'r' if self.is_reverse else 'k'}{_encoded(self.key)}."
        scope = _ALL if self.partition is None else self.partition
        began = f"s{self.began}." if self.began else ""
        return f"{key}{began}{self.cluster_id.hex()}.{self.topic_id}.{scope}."

    @property
    def last_partition(self) -> int:
        return len(self.offsets) - 1 if self.partition is None else self.partition

    def check_scope(self, partition: int | None, field: str = "cursor") -> None:
        """Raise Refusal (BAD_REQUEST) unless it comes from a read of this partition, or of all for None."""
        if partition != self.partition:
            problem = f"it is for {_scope(self.partition)}, but the request is for {_scope(partition)}"
            raise Refusal(Reason.BAD_REQUEST, f"{field}: {problem}")

    def check_key(self, key: bytes) -> None:
        """Raise Refusal (BAD_REQUEST) if it has skipped the records of this key, by following another."""
        if self.key not in (None, key):
            raise Refusal(Reason.BAD_REQUEST, "cursor: it follows another key than the request's `key`")

    def check_topic(self, topics: Topics, name: str) -> None:
        """Raise Refusal (BAD_REQUEST) if it comes from an existing topic with another name."""
        origin = topics.with_id(self.topic_id)
        if origin is not None and origin.name != name:
            raise Refusal(Reason.BAD_REQUEST, "cursor: it is for another topic than the request's")

    def check_cluster(self, consensus: Consensus) -> None:
        """Raise Refusal unless it comes from this cluster. Looking the topic up checks `topic_id`."""
        if problem := why_no_reads(consensus):  # such a node must not refuse the cursor for good
            raise Refusal(Reason.NOT_CONFIRMED, problem)
        if self.cluster_id and self.cluster_id != consensus.machine.birth_id:
            check_cluster_id(consensus, self.cluster_id, "the cursor belongs to another cluster")


def covers_topic(text: str) -> bool:
    """Return whether a cursor that this node has made is for all partitions."""
    return f".{_ALL}." in text


def _marked(offsets: Sequence[str], first_partition: int) -> frozenset[int]:
    numbered = enumerate(offsets, first_partition)
    return frozenset(number for number, text in numbered if text.startswith("0") and text != "0")


def _encoded(key: bytes) -> str:
    return urlsafe_b64encode(key).decode().rstrip("=")


def _decoded(text: str, field: str) -> bytes:
    if len(text) % 4 == 1:  # no bytes give that length
        raise _malformed(field)
    return urlsafe_b64decode(text + "==")


def _checksum(text: str) -> str:
    return f"{crc32c(text.encode()):08x}_"


def _scope(partition: int | None) -> str:
    return "all partitions" if partition is None else f"partition {partition}"


def _malformed(field: str) -> Refusal:
    return Refusal(
        Reason.BAD_REQUEST, f"{field}: expected an earlier response's cursor or event id, unchanged"
    )
