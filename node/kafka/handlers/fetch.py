"""Fetch and ListOffsets, which any node serves from its applied state. Fetch sessions are not supported."""

from __future__ import annotations

import asyncio
import logging
import struct
from dataclasses import dataclass, field
from functools import partial
from typing import Final, NamedTuple

from quorumlog.node.base.leadership import depends_on_state
from quorumlog.node.base.refusal import Refusal
from quorumlog.node.base.signal import Signal
from quorumlog.node.base.yield_budget import YieldBudget, yield_now
from quorumlog.node.kafka import batches
from quorumlog.node.kafka.call import KafkaCall
from quorumlog.node.kafka.codec import writer
from quorumlog.node.kafka.codec.errors import PARTITIONS, ErrorCode, KafkaError, failure
from quorumlog.node.kafka.codec.reader import BadRequest
from quorumlog.node.kafka.codec.schema import Fields
from quorumlog.node.kafka.handlers.items import ReadBarrier, by_partition
from quorumlog.node.machine.leader_epochs import NO_EPOCH
from quorumlog.node.machine.topics import MAX_PARTITIONS
from quorumlog.node.reading.batch_loader import Batches
from quorumlog.node.reading.remote_cache import Download, StillDownloading
from quorumlog.node.reading.selection import MAX_BYTES, Isolation, Selection, TopicPartition
from quorumlog.node.service.topic_read import MAX_WAIT_S
from quorumlog.proto.batch import BatchError
from quorumlog.raft.base.errors import NotConfirmed
from quorumlog.storage.format.offset_index import PartitionKey

logger = logging.getLogger(__name__)

_ROWS_MAX: Final = 2_048  # batches per response
_ROW_US: Final = 8
_PARTITION_US: Final = 5
_PARTITION: Final = struct.Struct(">ihqq")  # partition, error, high watermark, last stable offset
_INT32, _INT64, _NO_SESSION = struct.Struct(">i"), struct.Struct(">q"), struct.Struct(">hi")
_POLL_S: Final = 1.0  # how often a long poll checks whether the node is isolated
_GRID_S: Final = 0.02

_LATEST, _EARLIEST, _LARGEST_TIMESTAMP = -1, -2, -3
_EARLIEST_LOCAL, _LATEST_TIERED, _EARLIEST_PENDING_UPLOAD = -4, -5, -6


class _Bounds(NamedTuple):
    start: int
    stable: int
    end: int

    def limit(self, isolation: Isolation) -> int:
        """Return the offset from which on a consumer has to wait."""
        return self.stable if isolation is Isolation.COMMITTED else self.end


_NO_BOUNDS: Final = _Bounds(-1, -1, -1)


@dataclass(slots=True, eq=False)
class _Wanted:
    topic: Fields
    number: int
    offset: int
    max_bytes: int
    epoch: int  # the leader epoch that the client expects
    isolation: Isolation
    place: TopicPartition | None = None
    error: Exception | None = None
    selected: Selection | None = None
    bounds: _Bounds = _NO_BOUNDS  # when it was selected
    records: list[bytes] = field(default_factory=list)

    @property
    def limit(self) -> int:
        return self.bounds.limit(self.isolation)


def _isolation(request: Fields) -> Isolation:
    return Isolation.COMMITTED if request.get("isolation_level") else Isolation.UNCOMMITTED


async def fetch(call: KafkaCall, request: Fields) -> list[bytes]:
    """Return batches from the requested offsets, waiting up to `max_wait` for `min_bytes`."""
    if request.get("session_id") and request["session_epoch"] > 0:
        return await _response(call, [], [], -1, ErrorCode.fetch_session_id_not_found)
    if (count := sum(len(topic["partitions"]) for topic in request["topics"])) > MAX_PARTITIONS:
        raise BadRequest(f"a fetch request may name at most {MAX_PARTITIONS} partitions, got {count}")
    isolation = _isolation(request)
    wanted = [
        _Wanted(
            topic,
            each["partition"],
            each["fetch_offset"],
            max(0, each["partition_max_bytes"]),
            each.get("current_leader_epoch", NO_EPOCH),
            isolation,
        )
        for topic in request["topics"]
        for each in topic["partitions"]
    ]
    if await _resolve(call, wanted):
        # A lagging node must catch up before it reports that something does not exist.
        is_confirmed = await call.context.brokers.confirm()
        doubtful = await _resolve(call, wanted)
        for each in () if is_confirmed else doubtful:
            each.error = NotConfirmed("no leader is known")
    replica = _preferred_replica(call, rack := request.get("rack_id", ""))
    wait_s = min(request["max_wait"] / 1000, MAX_WAIT_S)
    if replica < 0:
        await _read(call, wanted, await _wait(call, wanted, request, wait_s))
    response = await _response(call, request["topics"], wanted, replica, ErrorCode.none)
    has_waited = wanted and request["min_bytes"] > 0 and 0 < wait_s <= _POLL_S
    is_empty = all(each.error is None and each.offset >= each.limit for each in wanted)
    if has_waited and is_empty and not call.throttled_ms and rack in ("", call.context.kafka.rack):
        call.idle = _IdleFetch(wanted, wait_s, response)
    return response


class _IdleFetch:
    """A Fetch that found no new records, remembered so that an identical one is cheap to answer."""

    def __init__(self, wanted: list[_Wanted], wait_s: float, response: list[bytes]) -> None:
        self.response = [b"".join(response)]
        self._wait_s = wait_s
        self._seen = [(each.place, each.bounds) for each in wanted if each.place is not None]
        self._epochs = {each.epoch for each in wanted}
        self._keys = {place.key for place, _ in self._seen}

    def is_current(self, call: KafkaCall) -> bool:
        if call.throttled_ms or call.context.services.reads.why_redirect() is not None:
            return False
        if any(map(call.context.brokers.epoch_error, self._epochs)):
            return False
        try:
            for place, bounds in self._seen:
                if call.topic(place.topic.name) is not place.topic or _bounds(place) != bounds:
                    return False
        except Refusal:
            return False
        return True

    def watch(self, call: KafkaCall) -> asyncio.Future[None]:
        return call.context.services.reads.watch(self._keys, _left_s(call, self._wait_s))


def _bounds(place: TopicPartition) -> _Bounds:
    partition = place.partition
    return tuple.__new__(_Bounds, (partition.start_offset, partition.stable_offset, partition.next_offset))


def _left_s(call: KafkaCall, wait_s: float) -> float:
    """Return a long poll's remaining seconds. Deadlines are rounded up, so that polls share a wakeup."""
    until_s = call.began_s + wait_s
    if wait_s >= 10 * _GRID_S:
        until_s += -until_s % _GRID_S
    return round(until_s - asyncio.get_running_loop().time(), 3)  # timers count whole milliseconds


async def _resolve(call: KafkaCall, wanted: list[_Wanted]) -> list[_Wanted]:
    """Look up a Fetch's partitions. Return those whose topic or offset this node does not have (yet)."""
    redirect, doubtful, budget = call.context.services.reads.why_redirect(), [], YieldBudget()
    for each in wanted:
        await budget.spend(_PARTITION_US)
        each.error = redirect
        if redirect is not None:
            continue
        try:
            place = each.place = call.place(_name(call, each.topic), each.number)
            each.bounds = _bounds(place)
            each.error = call.context.brokers.epoch_error(each.epoch)
            if each.error is not None or each.offset > each.bounds.end:
                doubtful.append(each)
        except Exception as error:  # noqa: BLE001 - each partition has its own outcome
            # Thousands of tracebacks would slow the garbage collector.
            each.error = error.with_traceback(None)
            if depends_on_state(error) or isinstance(error, KafkaError):
                doubtful.append(each)
    return doubtful


def _name(call: KafkaCall, topic: Fields) -> str:
    if "topic" in topic:
        return str(topic["topic"])
    found = call.context.brokers.topic_with_id(topic["topic_id"])
    if found is None:
        raise KafkaError(ErrorCode.unknown_topic_id)
    return found.name


def _preferred_replica(call: KafkaCall, rack: str) -> int:
    """Return a follower in the client's rack (KIP-392), or -1."""
    if not rack or rack == call.context.kafka.rack or not call.context.raft_group.consensus.is_leader:
        return -1
    return call.context.brokers.read_replica(call.view, rack)


@dataclass(slots=True)
class _Filling:
    """What the partitions of a Fetch response have taken of it so far."""

    max_bytes: int
    size: int = 0
    rows: int = 0
    is_ready: bool = False  # it should be sent, however small it is
    downloads: set[Download] = field(default_factory=set)
    downloading: list[_Wanted] = field(default_factory=list)  # the partitions that wait for those


async def _wait(call: KafkaCall, wanted: list[_Wanted], request: Fields, wait_s: float) -> int:
    """Wait for records and select the batches to send. Return the response's size limit.

    After the first pass, only the partitions that have changed are selected again.
    """
    reads = call.context.services.reads
    burst = reads.quota(call).burst_bytes or MAX_BYTES
    filling = _Filling(max(0, min(request["max_bytes"], MAX_BYTES, burst, call.share())))
    await _select(call, wanted, filling)
    if filling.is_ready or filling.size >= request["min_bytes"] or not wanted or _left_s(call, wait_s) <= 0:
        return filling.max_bytes
    by_key: dict[PartitionKey, list[_Wanted]] = {}  # a request may name a partition twice
    woken = Signal()
    subscription = reads.subscribe(woken.fire)
    try:
        for each in wanted:
            if each.place is not None:
                by_key.setdefault(key := each.place.key, []).append(each)
                subscription.add(key)
                if _bounds(each.place) != each.bounds:  # _select yields
                    subscription.changed[key] = None
        while not filling.is_ready and filling.size < request["min_bytes"]:
            if (left_s := _left_s(call, wait_s)) <= 0:
                break
            call.context.raft_group.consensus.catch_up()
            has_changed = bool(subscription.changed or subscription.is_woken)
            has_changed = has_changed or await _pause(woken, filling.downloads, min(left_s, _POLL_S))
            changed = [each for key in subscription.take() for each in by_key[key]]
            if subscription.is_woken or not has_changed:  # the node or a permission may have changed
                subscription.is_woken, changed = False, wanted
            changed = list(dict.fromkeys([*changed, *filling.downloading]))
            filling.downloads, filling.downloading = set(), []
            await _select(call, changed, filling)
    finally:
        subscription.close()
    return filling.max_bytes


async def _pause(woken: Signal, downloads: set[Download], timeout_s: float) -> bool:
    """Wait for a change or for the end of a download. Return False on timeout."""

    def wake(_: object) -> None:
        woken.fire()

    for download in downloads:
        download.add_done_callback(wake)
    try:
        return await woken.wait(woken.count, timeout_s)
    finally:
        for download in downloads:
            download.remove_done_callback(wake)


async def _select(call: KafkaCall, wanted: list[_Wanted], filling: _Filling) -> None:
    """Choose these partitions' batches for a Fetch response, in place of any that they had.

    A partition whose remote batches have not arrived stays empty, so that it delays no other partition.
    """
    budget = YieldBudget()
    reader, redirect = call.context.raft_group.reader, call.context.services.reads.why_redirect()
    lost_records = call.context.raft_group.machine.lost_records
    on_lost = partial(_report_lost, call)
    authorized = None  # the last topic; the partitions of each follow one another
    for each in wanted:
        await budget.spend(_PARTITION_US)
        if each.selected is not None:
            filling.size -= each.selected.size
            filling.rows -= len(each.selected.located) + 1
        each.selected, each.error = None, each.error or redirect
        if each.error is not None or (place := each.place) is None:
            filling.is_ready = True
            continue
        try:
            if place.topic is not authorized:  # the permission may have been revoked during the wait
                call.context.services.reads.authorize(call.caller, place.topic.name)
                authorized = place.topic
            each.bounds = _bounds(place)
            if each.offset >= each.limit or filling.rows >= _ROWS_MAX:
                reader.check_offset(place, each.offset)
                continue
            most = min(each.max_bytes, filling.max_bytes - filling.size)
            selected = await reader.select(
                place, each.offset, max(0, most), each.isolation, waits=False, on_lost=on_lost
            )
            if batches.hides_markers(call.version) or place.key in lost_records.gaps:
                selected = await _past_gap(call, each, selected, max(0, most))
        except StillDownloading as missed:
            filling.downloads.update(missed.downloads)
            filling.downloading.append(each)
            continue
        except Exception as error:  # noqa: BLE001 - as above
            each.error, filling.is_ready = error, True
            continue
        filling.is_ready |= selected.next_offset < each.limit or not selected.located
        if not filling.rows or selected.body_bytes <= most:  # the first batch is sent regardless of its size
            each.selected = selected
            filling.size += selected.size
            filling.rows += len(selected.located) + 1
        else:
            filling.is_ready = True
            filling.rows += 1  # this bounds the lookups for a full response


def _report_lost(call: KafkaCall, place: TopicPartition, lost: range) -> None:
    """Log that a consumer skips a gap. OFFSET_OUT_OF_RANGE would send it to the partition's start or end."""
    problem = f"{place.describe(lost)} are lost, so the client skips them"
    call.context.unserved.report(call.client_id, call.client.peer, problem, f"gaps of {place.topic.name}")


async def _past_gap(call: KafkaCall, wanted: _Wanted, selected: Selection, max_bytes: int) -> Selection:
    """Continue a selection without records up to the next visible batch, or to the partition's end.

    At the end, sarama requests every offset of the gap in turn. The connection remembers the gap, so that
    those requests do not each read all of it.
    """
    place, gaps = selected.place, call.client.gaps
    key = *place.key, wanted.isolation
    while not selected.located and 0 < selected.gap_end < wanted.limit:
        known = gaps.get(key, range(0))
        end = max(selected.gap_end, known.stop if wanted.offset in known else 0)
        gaps[key] = range(wanted.offset, end)
        await yield_now()
        reader = call.context.raft_group.reader
        selected = await reader.select(
            place, end, max_bytes, wanted.isolation, waits=False, on_lost=selected.on_lost
        )
    return selected


async def _read(call: KafkaCall, wanted: list[_Wanted], bytes_left: int) -> None:
    chosen = [(each, each.selected) for each in wanted if each.selected is not None]
    if not chosen:
        return
    is_first, call.client.has_fetched = not call.client.has_fetched, True
    reads = call.context.services.reads
    quota = reads.quota(call)
    if is_first and quota.is_exceeded:
        # Later requests have already waited, because the connection is muted after each throttled response.
        quota.owe_through(call.charge, 0)
        return
    raft_group, budget, size = call.context.raft_group, YieldBudget(), 0
    await call.reserve(sum(selected.size for _, selected in chosen))
    together: list[Batches | None] = [None]
    if len(chosen) > 1:
        together = await raft_group.encoder.batches_together(
            [selected for _, selected in chosen], lambda each: _framing(call, each).allows_merging(each)
        )
    for (each, selected), found in zip(chosen, together, strict=True):
        try:
            framing = _framing(call, selected)
            if found is None:
                found = await raft_group.encoder.batches(selected, merges=framing.allows_merging(selected))
            most = min(each.max_bytes, bytes_left - size)
            given = found, each.offset, selected.next_offset, selected.next_offset == each.limit, most
            async with raft_group.conversions.reads.permit(batches.framing_us(found)) as permit:
                records = await batches.framed(*given, framing, permit)
            reads.authorize(call.caller, selected.place.topic.name)  # it may have waited for buffer space
        except BatchError as error:
            first = max(each.offset, selected.located[0][1].base_offset)
            where = f"{selected.place.topic.name} {each.number} {first}"
            logger.warning(
                "cannot serve a malformed batch (%s); erase it with `quorumlog redact %s`", error, where
            )
            each.error = KafkaError(ErrorCode.corrupt_message)
        except Exception as error:  # noqa: BLE001 - as above
            each.error = KafkaError(
                failure(error, PARTITIONS)["error_code"]
            )  # a traceback would hold batches
        else:
            if not size or size + sum(map(len, records)) <= bytes_left:
                each.records = records
                if selected.next_offset > each.limit:  # the partition grew during the selection
                    each.bounds = _bounds(selected.place)._replace(start=each.bounds.start)
                size += sum(map(len, records))
                selected.count()
        await budget.spend(_ROW_US * len(selected.located))
    quota.owe_through(call.charge, size)


def _framing(call: KafkaCall, selected: Selection) -> batches.Framing:
    machine = call.context.raft_group.machine
    last_index = selected.last_index or machine.applied_index
    uses_append_time = selected.place.topic.settings.uses_append_time
    return batches.Framing(call.version, uses_append_time, machine.leader_epochs.of_entry, last_index)


async def _response(
    call: KafkaCall, topics: list[Fields], wanted: list[_Wanted], replica: int, code: int
) -> list[bytes]:
    version, is_flexible = call.version, call.response_class.__flexible__
    end, remaining = b"\x00" if is_flexible else b"", iter(wanted)
    # The selection has dropped the aborted batches, so a consumer needs no list of them.
    no_aborted, budget = writer.length(0, is_flexible), YieldBudget()
    pieces = [_INT32.pack(call.throttled_ms), _NO_SESSION.pack(code, 0) if version >= 7 else b""]
    pieces.append(writer.length(len(topics), is_flexible))
    for topic in topics:
        name = topic["topic_id"] if version >= 13 else writer.string(topic["topic"], is_flexible)
        await budget.spend(_PARTITION_US)
        pieces += name, writer.length(len(topic["partitions"]), is_flexible)
        for _, each in zip(topic["partitions"], remaining, strict=False):
            await budget.spend(_PARTITION_US)
            error = 0 if each.error is None else failure(each.error, PARTITIONS)["error_code"]
            start, stable, watermark = _NO_BOUNDS if error else each.bounds
            pieces += (
                _PARTITION.pack(each.number, error, watermark, stable),
                _INT64.pack(start) if version >= 5 else b"",
                no_aborted,
                _INT32.pack(-1 if error else replica) if version >= 11 else b"",
                writer.length(sum(map(len, each.records)), is_flexible),
                *each.records,
                end,
            )
        pieces.append(end)
    pieces.append(end)
    return pieces


async def list_offsets(call: KafkaCall, request: Fields) -> Fields:
    """Return each partition's start, end, or first offset at a timestamp; -1 if there is no such record.

    The result is linearizable on every node.
    """
    barrier, index, isolation = ReadBarrier(call), call.context.time_index, _isolation(request)

    async def locate(name: str, query: Fields) -> Fields | None:
        await barrier()
        place, timestamp = call.place(name, query["partition_index"]), query["timestamp"]
        if error := call.context.brokers.epoch_error(query.get("current_leader_epoch", NO_EPOCH)):
            raise error
        if timestamp == _LATEST:
            return {"offset": isolation.end_of(place.partition)}
        if timestamp == _EARLIEST:
            return {"offset": place.partition.start_offset}
        if timestamp in (_EARLIEST_LOCAL, _LATEST_TIERED, _EARLIEST_PENDING_UPLOAD):
            return await _tiered_offset(call, place, timestamp)
        try:
            found = await (
                index.largest(place) if timestamp == _LARGEST_TIMESTAMP else index.first_at(place, timestamp)
            )
        except BatchError:
            raise KafkaError(ErrorCode.corrupt_message) from None
        if found is None or found.offset >= isolation.end_of(place.partition):
            return None
        return {"offset": found.offset, "timestamp": found.timestamp_ms}

    return {"topics": await by_partition(request["topics"], PARTITIONS, locate)}


async def _tiered_offset(call: KafkaCall, place: TopicPartition, which: int) -> Fields | None:
    """Return the first local offset, or the last remote one. There may be no remote one."""
    raft_group = call.context.raft_group
    end = await raft_group.reader.look_up(partial(raft_group.machine.offset_indexes.remote_end, *place.key))
    if end <= (start := place.partition.start_offset):
        return {"offset": start} if which == _EARLIEST_LOCAL else None
    return {"offset": end - 1 if which == _LATEST_TIERED else end}
