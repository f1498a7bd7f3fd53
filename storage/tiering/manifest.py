"""A manifest: the object in which a leader describes its cluster's folder in the bucket.

Each has a name of its own and is never overwritten, so no store needs conditional writes, and two clusters
that share a folder see each other's.
"""

from __future__ import annotations

import re
import secrets
from collections.abc import Container, Iterable
from typing import Final

from google.protobuf.message import DecodeError

from quorumlog.proto import entry_pb2
from quorumlog.proto.checksum import crc32c, masked
from quorumlog.storage.errors import Corrupt
from quorumlog.storage.format import BUCKET_MANIFEST_MAGIC, SUM
from quorumlog.storage.format.remote_file import claims_of, prefix_of
from quorumlog.storage.tiering.bucket import Bucket

# The fields of a StateSnapshot that describe topics, without their pending redactions.
TOPIC_FIELDS: Final = ("topics", "archived", "partition_transactions", "lost")
_NAME: Final = re.compile(r"(?:[0-9a-f]{2})+/manifest-([0-9]{20})-[0-9a-f]+")


def manifests_of(folder: bytes) -> str:
    """Return how the names of a folder's manifests begin."""
    return f"{prefix_of(folder)}manifest-"


def marker_of(folder: bytes) -> str:
    """Return the name of the object that marks a bucket as the cluster's."""
    return f"{claims_of(folder)}manifests"


def write_marker(bucket: Bucket, folder: bytes) -> None:
    """Mark a bucket as the cluster's."""
    bucket.write(marker_of(folder), BUCKET_MANIFEST_MAGIC)


def new_name(folder: bytes, raft_index: int) -> str:
    """Return an unused name for a manifest that describes the state at this entry."""
    return f"{manifests_of(folder)}{raft_index:020}-{secrets.token_hex(8)}"


def index_of(name: str) -> int | None:
    """Return the Raft index in a manifest's name, or None if the object is no manifest."""
    return int(match[1]) if (match := _NAME.fullmatch(name)) else None


def encode_manifest(manifest: entry_pb2.BucketManifest) -> bytes:
    """Return a manifest's bytes."""
    content = manifest.SerializeToString()
    return BUCKET_MANIFEST_MAGIC + content + SUM.pack(masked(crc32c(content)))


def read_manifest(bucket: Bucket, name: str) -> entry_pb2.BucketManifest | None:
    """Download a manifest; None if it was just replaced. Raises Corrupt, and the bucket's errors."""
    if (stored := bucket.read_if_there(name)) is None:
        return None
    content = stored.removeprefix(BUCKET_MANIFEST_MAGIC)[: -SUM.size]
    if stored != BUCKET_MANIFEST_MAGIC + content + SUM.pack(masked(crc32c(content))):
        raise Corrupt(bucket.where(name), 0, None, "the manifest's checksum does not match")
    try:
        return entry_pb2.BucketManifest.FromString(content)
    except DecodeError as error:
        raise Corrupt(bucket.where(name), 0, None, str(error)) from error


def order_of(manifest: entry_pb2.BucketManifest) -> tuple[int, int, int]:
    """Return the key that sorts the manifests of one history, oldest first."""
    return manifest.term, manifest.state.raft_index, manifest.serial


def precedes(old: entry_pb2.BucketManifest, new: entry_pb2.BucketManifest) -> bool:
    """Return whether the contents of two manifests show that `new` continues the history of `old`."""
    if old.ownership.epoch == new.ownership.epoch:
        return order_of(old) < order_of(new)
    return is_ancestor(old, new.ancestors)


def is_ancestor(manifest: entry_pb2.BucketManifest, ancestors: Iterable[entry_pb2.EndedEpoch]) -> bool:
    """Return whether a manifest was written in one of these epochs, before its end."""
    for each in ancestors:
        if each.epoch == manifest.ownership.epoch and manifest.state.raft_index < each.end_index:
            # A later one was in flight then. An original that runs on beside its copy reports a dispute.
            is_later = (manifest.term, manifest.serial) > (each.term, each.serial)
            return not (is_later and manifest.ownership.is_disputed)
    return False


def topics_of(manifest: entry_pb2.BucketManifest) -> dict[int, entry_pb2.TopicState]:
    """Return a manifest's current and former topics, by id."""
    return {each.topic_id: each for each in (*manifest.state.topics, *manifest.former.topics)}


def restorable_stubs(manifest: entry_pb2.BucketManifest) -> set[int]:
    """Return the stubs of the objects, current or released, that a restore from a manifest may read."""
    return set(manifest.releases.restorable).union(*(each.remote for each in manifest.state.archived))


def copy_topics(
    source: entry_pb2.StateSnapshot, target: entry_pb2.StateSnapshot, topic_ids: Container[int]
) -> None:
    """Add the descriptions of some topics to `target`."""
    for name in TOPIC_FIELDS:
        getattr(target, name).extend(each for each in getattr(source, name) if each.topic_id in topic_ids)
