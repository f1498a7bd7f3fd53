"""Admits a read of records, and finds the offsets at which it starts."""

from __future__ import annotations

from quorumlog.node.base.refusal import Refusal
from quorumlog.node.machine.topics import Topic
from quorumlog.node.raft_group.raft_group import RaftGroup
from quorumlog.node.reading.freshness import LINEARIZABLE_READ, WAIT_S
from quorumlog.node.requests.call import Call, deadline_of
from quorumlog.node.service.records.cursor import KEY_BYTES_MAX, Cursor
from quorumlog.node.service.topic_read import Reads, TopicRead
from quorumlog.proto import service_pb2
from quorumlog.proto.features import Feature
from quorumlog.proto.reason import Reason
from quorumlog.proto.records_pb2 import ConsumeRecordsRequest


async def start_read(
    reads: Reads, request: ConsumeRecordsRequest, call: Call, *, is_stream: bool
) -> TopicRead:
    """Wait until this node meets the request's consistency, and return the read. Raises Refusal."""
    raft_group = reads.raft_group
    _check_fields(request)
    cursor = _cursor_in(request)
    fetch = _as_fetch(raft_group, request)
    if cursor is not None:
        cursor.check_cluster(raft_group.consensus)
        cursor.check_topic(raft_group.machine.topics, request.topic)
        # A node that does not know this topic or partition yet catches up.
        fetch.topic_id, fetch.partition = cursor.topic_id, cursor.last_partition
    deadline = deadline_of(call, WAIT_S)
    # A key's caller knows no offset to expect, so it would take a lagging node's last record for the newest.
    is_lookup = request.require_current and request.HasField("key") and cursor is None
    read = await reads.open(fetch, call, deadline, is_lookup=is_lookup)
    read.key = _key_of(request, cursor)
    read.is_reverse = request.reverse if cursor is None else cursor.is_reverse
    check_partition_choice(request, read.topic)
    if cursor is None:
        await _seek(raft_group, request, read)
    else:
        await _resume(cursor, read)
    is_default = not request.HasField("require_current")
    if _may_lag_behind(request, read):
        await raft_group.freshness.admit(LINEARIZABLE_READ if is_default or cursor else fetch, deadline)
    if is_default:
        fetch.require_current = not request.allow_stale  # for the waits at the end of the partition
    read.skip_deleted_starts()
    read.check_offsets()
    _watch_deletes(raft_group, request, read, cursor, is_stream=is_stream)
    if request.until_end:
        read.fix_end()
    is_confirmed = is_lookup or is_linearizable(request)
    read.must_confirm_end = request.require_current and not (
        is_confirmed or is_stream or request.exact or read.is_reverse
    )
    return read


def _watch_deletes(
    raft_group: RaftGroup,
    request: ConsumeRecordsRequest,
    read: TopicRead,
    cursor: Cursor | None,
    *,
    is_stream: bool,
) -> None:
    """Decide when the read began, and raise Refusal if it has missed a tombstone since.

    One response from an offset may be a page of a read that began a moment ago, so it only has a note.
    """
    machine, partitions = raft_group.machine, read.topic.partitions
    is_resumed = (cursor is not None or (is_stream and request.HasField("offset"))) and any(
        offset > partitions[number].start_offset and number not in read.unbegun
        for number, offset in read.offsets.items()
    )
    read.began = machine.applied_index if not is_resumed else 0 if cursor is None else cursor.began
    can_tell = cursor is None or Feature.DATED_CURSORS.is_in(machine.feature_level)
    read.is_strict = can_tell and not (request.allow_missed_deletes or read.is_reverse)
    read.check_deletes(read.offsets)


def is_linearizable(request: ConsumeRecordsRequest) -> bool:
    return request.linearizable or not (request.allow_stale or any(request.after))


def wants_cursor(request: ConsumeRecordsRequest) -> bool:
    return (
        request.all_partitions or request.until_end or request.HasField("cursor") or request.HasField("key")
    )


def check_partition_choice(request: ConsumeRecordsRequest, topic: Topic) -> None:
    """Raise Refusal if a topic has several partitions, and the request does not say which it reads."""
    if (count := len(topic.partitions)) == 1:
        return
    # A response for all partitions has no `next_offset`, so a reader by offset would get one page forever.
    is_whole_key = request.HasField("key") and not request.HasField("offset")
    is_chosen = request.HasField("partition") or request.all_partitions or request.cursor or is_whole_key
    if request.single_partition or not is_chosen:
        problem = f"partition: topic {topic.name} has {count} partitions; choose one from 0 to {count - 1}"
        other = ", or set `all_partitions`"
        if request.HasField("offset"):
            other = ", or set `all_partitions` and continue by `cursor`" if request.HasField("key") else ""
        raise Refusal(Reason.BAD_REQUEST, problem + other, partitions=count)


def _check_fields(request: ConsumeRecordsRequest) -> None:
    if request.exact and not request.HasField("offset"):
        raise Refusal(Reason.BAD_REQUEST, "exact: set `offset` too")
    if request.exact and wants_cursor(request):
        problem = "exact: it cannot be combined with `cursor`, `all_partitions` or `key`"
        raise Refusal(Reason.BAD_REQUEST, problem)
    if len(request.key) > KEY_BYTES_MAX:
        problem = f"key: a read can follow a key of at most {KEY_BYTES_MAX} bytes, not {len(request.key)}"
        raise Refusal(Reason.BAD_REQUEST, problem)
    if request.reverse and not (request.HasField("key") or request.cursor):
        raise Refusal(Reason.BAD_REQUEST, "reverse: only a read of one key can go backwards; set `key` too")
    if request.reverse and (start := request.WhichOneof("start")):
        raise Refusal(
            Reason.BAD_REQUEST, f"reverse: it starts at the newest record or a cursor, so omit `{start}`"
        )
    if request.all_partitions and request.HasField("partition"):
        raise Refusal(Reason.BAD_REQUEST, "partition, all_partitions: expected only one of these")


def _cursor_in(request: ConsumeRecordsRequest) -> Cursor | None:
    if not request.cursor:
        return None
    cursor = Cursor.parse(request.cursor)
    if request.all_partitions or request.HasField("partition"):
        cursor.check_scope(None if request.all_partitions else request.partition)
    if request.HasField("key"):
        cursor.check_key(request.key)
    if request.reverse and not cursor.is_reverse:
        raise Refusal(Reason.BAD_REQUEST, "cursor: it is from a read that goes forwards, so omit `reverse`")
    return cursor


def _key_of(request: ConsumeRecordsRequest, cursor: Cursor | None) -> bytes | None:
    if request.HasField("key"):
        return request.key
    return None if cursor is None else cursor.key


def _as_fetch(raft_group: RaftGroup, request: ConsumeRecordsRequest) -> service_pb2.FetchRequest:
    fetch = service_pb2.FetchRequest(
        topic=request.topic,
        topic_id=request.topic_id,
        partition=request.partition,
        after=request.after,
        require_current=request.require_current,
    )
    if is_linearizable(request):
        fetch.consistency = service_pb2.CONSISTENCY_LINEARIZABLE
    if not request.HasField("require_current"):
        # If a slow cluster has made even its leader stale, there is no better node for the caller.
        fetch.require_current = not (request.allow_stale or raft_group.consensus.is_leader)
    return fetch


async def _resume(cursor: Cursor, read: TopicRead) -> None:
    if cursor.partition is None:
        await read.wait_for_turn()
        read.cover_topic(cursor.offsets)
        read.turn = cursor.turn
    else:
        read.offsets[cursor.partition] = cursor.offsets[0]
    read.unbegun = set(cursor.unbegun)


async def _seek(raft_group: RaftGroup, request: ConsumeRecordsRequest, read: TopicRead) -> None:
    """Move each partition of the read to the request's `start`."""
    if wants_cursor(request) and not request.HasField("partition"):  # its cursor also covers later partitions
        await read.wait_for_turn()
        read.cover_topic(())
    offsets, start = read.offsets, request.WhichOneof("start")
    if request.offset and len(offsets) > 1:
        problem = f"offset: read one `partition`, because the topic has {len(offsets)} partitions"
        raise Refusal(Reason.BAD_REQUEST, problem)
    for number in offsets:
        if read.is_reverse:
            offsets[number] = read.end_of(number)
        elif start == "offset":
            offsets[number] = request.offset
        elif start == "from_time_ms":
            if read.partition is None:
                await read.wait_for_turn()
            place = read.place(number)
            offsets[number], _ = await raft_group.lookups.position_at_time(place, request.from_time_ms)
        else:
            partition = read.topic.partitions[number]
            offsets[number] = partition.next_offset if request.from_end else partition.start_offset
    if start != "offset" and not (request.from_end or read.is_reverse):
        read.unbegun = set(offsets)


def _may_lag_behind(request: ConsumeRecordsRequest, read: TopicRead) -> bool:
    """Return whether this node would refuse an offset, which may come from a node that is ahead of it."""
    if request.exact and not request.max_wait_ms:
        return read.is_caught_up
    partitions = read.topic.partitions
    return any(offset > partitions[number].next_offset for number, offset in read.offsets.items())
