"""Proves that this node sees the same bucket as the rest of its cluster.

Each node has its own endpoint and credentials, so the same URL can lead to another store, or to an outdated
copy of the bucket. The evidence is the cluster's newest object, or the manifest that preceded its upload.
Before the first upload it is the marker that the leader wrote when the bucket was set.
"""

from __future__ import annotations

from functools import partial

from quorumlog.node.base import threads
from quorumlog.node.machine.leader_epochs import RESTORE_INDEX_GAP
from quorumlog.node.raft_group.raft_group import RaftGroup
from quorumlog.storage.errors import StoreUnavailable
from quorumlog.storage.format.remote_file import ObjectName, claims_of
from quorumlog.storage.tiering.bucket import Bucket
from quorumlog.storage.tiering.manifest import index_of, manifests_of, marker_of


class OtherBucket(StoreUnavailable):
    """The bucket that this node sees lacks what the cluster has written."""


async def check_bucket(raft_group: RaftGroup, *, is_trusted: bool = False) -> set[str]:
    """Return the names of the folder's manifests and claims. Raises OtherBucket, StorageError."""
    machine, store = raft_group.machine, raft_group.reader.store
    bucket, folder, newest = store.bucket, machine.object_folder, await _newest_object(raft_group)
    names, has_newest = await threads.in_own_thread(partial(_look, bucket, folder, newest))
    # A restore sets the bucket without contacting it.
    is_same = has_newest if newest else bool(names) or machine.applied_index >= RESTORE_INDEX_GAP
    store.mismatch = ""
    if not (is_same or is_trusted):
        missing = bucket.where(str(newest or marker_of(folder)))
        store.mismatch = (
            f"this node does not see the cluster's bucket: {missing} is missing; "
            "check its AWS_ENDPOINT_URL and credentials"
        )
        store.damaged.clear()  # they may be intact in the cluster's bucket
        raise OtherBucket(store.mismatch)
    return names


async def _newest_object(raft_group: RaftGroup) -> ObjectName | None:
    """Return the newest of the objects at the ends of the topics."""
    archive = raft_group.log.archive

    def lookup() -> ObjectName | None:
        names = []
        for topic_id, archived in archive.topics.items():
            stub = (
                next(filter(archived.remote.__contains__, reversed(archived.files)), 0)
                if archived.remote
                else 0
            )
            summary = archive.files_of(topic_id).summaries.get(stub) if stub else None
            if summary is not None and summary.remote is not None:
                names.append(summary.remote.name)
        return max(names, key=lambda name: name.replaces, default=None)

    return await raft_group.reader.look_up(lookup)


def _look(bucket: Bucket, folder: bytes, newest: ObjectName | None) -> tuple[set[str], bool]:
    manifests = {name: index for name in bucket.listing(manifests_of(folder)) if (index := index_of(name))}
    claims = bucket.listing(claims_of(folder))
    if marker_of(folder) in claims:
        bucket.read_if_there(marker_of(folder))  # reading takes other permissions than listing
    has_newest = newest is not None and (
        max(manifests.values(), default=-1) >= newest.replaces or bool(bucket.listing(str(newest)))
    )
    return {*manifests, *claims}, has_newest
