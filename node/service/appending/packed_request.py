"""Checks the batches of a packed produce request together, and makes one atomic command of them.

This accepts only what append_request.py would accept without decoding a record, and refuses nothing: if any
batch is doubtful, the caller checks all of them one by one. So that module alone decides about
errors, and a bad batch fails no other.
"""

from __future__ import annotations

from operator import ge, lt
from typing import Final

from quorumlog.node.base.refusal import Refusal
from quorumlog.node.config.node_config import Limits
from quorumlog.node.machine.producer.ids import RESTORE_IDS
from quorumlog.node.raft_group.raft_group import RaftGroup
from quorumlog.node.requests.call import Caller
from quorumlog.node.service.appending.append_request import has_record_rules, writable_topic
from quorumlog.proto import batch_pb2, service_pb2
from quorumlog.proto.batch import MIN_RECORD_BYTES, BadBatch, check_frame
from quorumlog.proto.checksum import crc32c_of_bytes
from quorumlog.proto.entry import appends_fragment
from quorumlog.proto.packed import BadPacking, PackedColumns, unpack
from quorumlog.raft.base.proposal import Proposal

_CODECS: Final = frozenset(batch_pb2.Codec.values())


def atomic_proposal(
    packed: service_pb2.PackedBatches, caller: Caller, owner: str, raft_group: RaftGroup, limits: Limits
) -> Proposal | None:
    """Return a command that appends all batches, or None if they must be checked one by one."""
    if not packed.is_well_formed or not raft_group.encryption.is_off:
        return None
    try:
        named, columns = unpack(packed)
        topics = [
            writable_topic(caller, raft_group, each.name, 0, each.topic_id, each.partition_count)
            for each in named
        ]
    except (BadPacking, Refusal):
        return None
    sizes = list(map(len, columns.bodies))
    largest, is_compressed = max(sizes), any(columns.codecs)
    if largest > min(limits.batch_bytes, limits.record_bytes):
        return None
    if any(has_record_rules(each, caller, largest, is_compressed=is_compressed) for each in topics):
        return None
    partition_counts = [len(each.partitions) for each in topics]
    if not all(map(lt, columns.partitions, map(partition_counts.__getitem__, columns.topic_indexes))):
        return None
    if not _are_intact(columns, sizes) or _has_fenced_producer(columns, raft_group):
        return None
    if is_compressed and not _have_usual_frames(columns):
        return None
    fragment = appends_fragment([each.topic_id for each in topics], columns)
    return Proposal(
        fragment, tuple(columns.bodies), owner=owner, may_notify_late=True, operation_count=len(sizes)
    )


def _are_intact(columns: PackedColumns, sizes: list[int]) -> bool:
    return (
        min(columns.counts) > 0
        and all(map(ge, sizes, map(MIN_RECORD_BYTES.__mul__, columns.counts)))
        and _CODECS.issuperset(columns.codecs)
        and list(map(crc32c_of_bytes, columns.bodies)) == columns.body_crc32cs
    )


def _have_usual_frames(columns: PackedColumns) -> bool:
    try:
        for codec, body in zip(columns.codecs, columns.bodies, strict=True):
            check_frame(codec, body)
    except BadBatch:
        return False
    return True


def _has_fenced_producer(columns: PackedColumns, raft_group: RaftGroup) -> bool:
    machine = raft_group.machine
    if machine.producer_ids.next < RESTORE_IDS:
        return False
    return any(map(machine.producers.why_not_proposed, set(columns.producer_ids)))
