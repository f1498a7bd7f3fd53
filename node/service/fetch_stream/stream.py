"""FetchStream: the loop that serves one consumer's partitions."""

from __future__ import annotations

import asyncio
from typing import Final

from quorumlog.node.base.refusal import Refusal
from quorumlog.node.base.session_tokens import token_at
from quorumlog.node.base.signal import Signal
from quorumlog.node.base.yield_budget import SharedYieldBudget, YieldBudget, yield_now
from quorumlog.node.machine.reserved_topics import queue_id_of
from quorumlog.node.reading.backlog import Backlog, Position, Turn, turn_us
from quorumlog.node.reading.encoder import INLINE_WINDOW_BATCHES
from quorumlog.node.reading.freshness import WAIT_S
from quorumlog.node.reading.remote_cache import StillDownloading
from quorumlog.node.reading.run_encoder import EncodedRuns, RunEncoder
from quorumlog.node.reading.selection import MAX_BYTES, ROW_BYTES, Selection
from quorumlog.node.requests.call import StreamCall, deadline_of, parse
from quorumlog.node.service.fetch_stream.credit import Credit, cost_of
from quorumlog.node.service.fetch_stream.ends import Ends
from quorumlog.node.service.fetch_stream.partitions import Admitted, StreamPartitions
from quorumlog.node.service.topic_read import STALE_STREAM_S, Reads
from quorumlog.proto.batch import ENCODING_KAFKA, ENCODING_MERGED, BatchError
from quorumlog.proto.encode import varint
from quorumlog.proto.protocol import TURN_RECORDS
from quorumlog.proto.service_pb2 import FetchStreamRequest, FetchStreamResponse, PartitionFetch
from quorumlog.proto.tasks import spawn
from quorumlog.storage.archive.merging import MERGED_RECORDS
from quorumlog.storage.errors import StorageError
from quorumlog.storage.format.offset_index import PackedRows, body_bytes_of

_FETCHES_TAG: Final = b"\x32"  # FetchStreamResponse.fetches, length-delimited
_RESPONSE_TAG: Final = b"\x1a"  # PartitionFetch.response, length-delimited; its last field
_CHANGES_MAX: Final = 2  # requests that wait for their admission; the next is not read
_ENCODE_US: Final = 80
_UPDATE_US: Final = 3


class FetchStream:
    """Serves one Log/FetchStream call.

    - Requests are applied between turns, so a response reflects exactly those up to its `request_number`.
    - A partition's error removes only that partition. One that waits for a download takes no turn.
    - The caller is authorized for a response's topics after all of its waits. Batches whose records were
      deleted during those waits are selected again.
    - While the stream is idle, new batches are pushed without waking its task.
    """

    def __init__(self, reads: Reads, call: StreamCall, runs: RunEncoder, first: FetchStreamRequest) -> None:
        self._reads = reads
        self._call = call
        self._runs = runs
        self._raft_group = reads.raft_group
        self._quota = reads.quota(call)
        self._credit = Credit(first)
        self._converts_kafka = ENCODING_KAFKA not in first.encodings
        self._splits = ENCODING_MERGED not in first.encodings
        self._currency = FetchStreamRequest(require_current=first.require_current)
        self._backlog = Backlog(self._raft_group.reader, converts_kafka=self._converts_kafka)
        self._subscription = reads.subscribe(self._on_change)
        self._partitions = StreamPartitions(reads, call, self._subscription, self._backlog, self._on_removed)
        self._ends: Ends | None = None
        self._request_number = 0
        self._changes: asyncio.Queue[FetchStreamRequest] = asyncio.Queue(_CHANGES_MAX)
        self._admitted: Admitted | None = None  # the request that waits for the end of a turn
        self._downloads: dict[Position, asyncio.Task[None]] = {}
        self._downloaded: list[Position] = []
        self._woken = Signal()  # wakes the loop
        self._applied = Signal()  # wakes the task that admits requests
        self._is_idle = False

    async def serve(self, first: FetchStreamRequest) -> None:
        """Send responses until the requests and the partitions have ended, or the whole stream fails."""
        tasks: list[asyncio.Task[None]] = []
        try:
            self._admitted = await self._partitions.admit(first)
            if first.ends_of:
                await self._follow_ends(first)
            await self._call.accept()  # tells a waiting caller that this node is responsive
            tasks += (receiving := spawn(self._receive())), spawn(self._admit_changes())
            for task in tasks:
                task.add_done_callback(lambda _: self._woken.fire())
            while True:
                seen = self._woken.count
                for task in filter(asyncio.Task.done, tasks):
                    task.result()
                if receiving.done() and not self._has_work:
                    return
                await self._step(seen)
        finally:
            self._subscription.close()
            self._partitions.close()
            for task in (*self._downloads.values(), *tasks):
                if not task.cancel() and not task.cancelled():
                    task.exception()  # the call has ended, so nobody needs it

    @property
    def _has_work(self) -> bool:
        partitions = self._partitions
        return bool(self._admitted or partitions.positions or partitions.failures or self._ends)

    async def _follow_ends(self, first: FetchStreamRequest) -> None:
        freshness, deadline = self._raft_group.freshness, deadline_of(self._call, WAIT_S)
        self._reads.authorize(self._call.caller, first.ends_of)
        if not first.add:
            await freshness.admit(first, deadline, catches_up=False)
        topic = await freshness.find(lambda: self._raft_group.reader.topic(first.ends_of), deadline)
        self._ends = Ends(topic, self._raft_group.machine, self._raft_group.reader)
        self._subscription.add_topic(topic.topic_id)

    async def _receive(self) -> None:
        while (raw := await self._call.read()) is not None:
            request = await parse(FetchStreamRequest, raw)
            self._credit.grant(request.credit_bytes)
            self._woken.fire()
            if request.add or request.remove:
                await self._changes.put(request)
        await self._changes.join()

    async def _admit_changes(self) -> None:
        """Admit requests in order. One may wait for the leader, so credit is read by another task."""
        while True:
            request = await self._changes.get()
            request.require_current = self._currency.require_current
            admitted = await self._partitions.admit(request)
            while self._admitted is not None:
                await self._applied.wait(self._applied.count)
            self._admitted = admitted
            self._changes.task_done()
            self._woken.fire()

    async def _step(self, seen: int) -> None:
        self._reads.check_running()
        work = self._reads.scheduler.budget()
        if self._admitted is not None and not self._partitions.failures:  # those belong to the last request
            await self._apply(self._admitted, work)
        if self._ends is not None:
            await self._ends.examine()
        await self._note_changes(work)
        credit, backlog = self._credit, self._backlog
        allows_backlog = bool(backlog) and credit.allows_backlog(len(backlog))
        if allows_backlog or (backlog.has_fresh and credit.left_bytes > 0):
            await work.spend(turn_us(len(backlog)))
            max_bytes = min(self._call.share(), self._quota.burst_bytes or MAX_BYTES)
            is_ample, limits = credit.is_ample, credit.next_limits(len(backlog), max_bytes)
            selected_at = self._raft_group.reader.applied_index
            turn = await backlog.next_turn(limits, only_fresh=not allows_backlog)
            if not is_ample:
                self._draw_reserve(turn)
            await self._send(turn, selected_at)
            await yield_now()  # neither a read from the caches nor a write has to yield
        elif self._partitions.failures or self._ends:
            await self._send(Turn(), self._raft_group.reader.applied_index)
        elif self._admitted is None:
            await self._wait(seen)

    async def _apply(self, admitted: Admitted, work: SharedYieldBudget) -> None:
        await self._partitions.apply(admitted, work)
        if admitted.request.add:
            self._credit.restart()
        self._request_number, self._admitted = admitted.request.number, None
        self._woken.fire()  # it may have left nothing to wait for
        self._applied.fire()

    async def _note_changes(self, work: SharedYieldBudget) -> None:
        partitions = self._partitions
        await work.spend(_UPDATE_US * len(self._subscription.changed))
        if self._subscription.is_woken:
            self._subscription.is_woken = False
            partitions.check_grants()
        downloaded, self._downloaded = self._downloaded, []
        for position in filter(partitions.has, downloaded):
            partitions.update(position)
        budget = YieldBudget()
        for key in self._subscription.take():
            if (changed := partitions.positions.get(key)) is not None and changed not in self._downloads:
                partitions.update(changed)
            await budget.spend(_UPDATE_US)

    async def _wait(self, seen: int) -> None:
        """Wait for batches, credit or a request. A stale node does not keep its consumer waiting."""
        self._raft_group.freshness.check_current(self._currency)
        timeout_s = STALE_STREAM_S if self._raft_group.readiness.is_stale else None
        self._raft_group.consensus.catch_up()
        self._is_idle = True
        try:
            if not await self._woken.wait(seen, timeout_s):
                self._reads.check_idle()
        finally:
            self._is_idle = False
        self._raft_group.freshness.check_current(self._currency)

    def _on_removed(self, position: Position) -> None:
        self._credit.forget(position)
        if (download := self._downloads.pop(position, None)) is not None:
            download.cancel()

    # A turn.

    def _draw_reserve(self, turn: Turn) -> None:
        for run in turn.runs:
            self._credit.draw(run.position, body_bytes_of(run.rows))
        for position, selected in turn.alone.items():
            self._credit.draw(position, selected.body_bytes)

    async def _send(self, turn: Turn, selected_at: int) -> None:
        """Load a turn's batches, and send them with any failures and end offsets.

        `selected_at` is the applied index at which the turn's selection began.
        """
        partitions, reader = self._partitions, self._raft_group.reader
        for position, error in turn.failed.items():
            partitions.fail([position], error)
        for position, missed in turn.downloading.items():
            self._await_download(position, missed)
        throttled_ms = 0
        if turn.runs or turn.alone:
            throttled_ms = await self._quota.wait(_quota_bytes(turn))
            await self._call.reserve(turn.size)
        fetches = await self._encode_alone(turn)
        runs = await self._encode_runs(turn)
        served = [*fetches, *([run.position for run in turn.runs] if runs else ())]
        if not partitions.check_grants({each.place.topic.name for each in served}):
            fetches, runs = {}, None  # the other topics' batches are selected again
        if reader.applied_index != selected_at:
            fetches = {key: each for key, each in fetches.items() if not reader.is_outdated(turn.alone[key])}
            if self._has_deleted_runs(turn, selected_at):
                runs = None
        pieces = [piece for position, response in fetches.items() for piece in _embedded(position, response)]
        for position, response in fetches.items():
            selected = turn.alone[position]
            self._credit.charged_bytes += cost_of(len(response), len(selected.located), 1)
            position.offset = max(position.offset, selected.next_offset)
            selected.count()
        if runs is not None:
            pieces += runs.pieces
            self._charge(runs, len(turn.runs))
            for run in turn.runs:
                run.position.offset = run.next_offset
        if pieces or partitions.failures or self._ends:
            await self._call.write(b"".join([*pieces, self._trailer(throttled_ms)]))
        elif turn.size:
            await self._call.reserve(0)
        budget = YieldBudget()
        for position in filter(partitions.has, [*turn.alone, *(run.position for run in turn.runs)]):
            partitions.update(position)
            await budget.spend(_UPDATE_US)

    def _has_deleted_runs(self, turn: Turn, selected_at: int) -> bool:
        has_deleted = self._raft_group.reader.has_deleted
        return any(has_deleted(each.place, each.offset, end, selected_at) for each, _, end in turn.runs)

    async def _encode_alone(self, turn: Turn) -> dict[Position, bytes]:
        """Return a serialized FetchResponse for each partition that was selected alone, unless it fails."""
        responses, budget = {}, YieldBudget()
        for position, selected in turn.alone.items():
            try:
                responses[position] = await self._fetch_response(selected)
            except (Refusal, StorageError, BatchError) as error:
                self._partitions.fail([position], error)
            await budget.spend(_ENCODE_US)
        return responses

    async def _fetch_response(self, selected: Selection) -> bytes:
        topic = selected.place.topic
        split_bytes = merged_records = 0
        if self._splits:
            selected.limit_for_split(split_bytes := max(1, selected.body_bytes))
        else:
            merged_records = MERGED_RECORDS if len(topic.partitions) == 1 else TURN_RECORDS
        return await self._raft_group.encoder.message(
            selected, columnar=self._converts_kafka, split_bytes=split_bytes, merged_records=merged_records
        )

    async def _encode_runs(self, turn: Turn) -> EncodedRuns | None:
        """Return the turn's window, or None if its partitions must take their turns alone."""
        if not turn.runs:
            return None
        try:
            return await self._runs.encode(turn.base, turn.runs)
        except StorageError:  # alone, only the partition that it concerns meets it again
            pass
        for run in turn.runs:
            run.position.is_alone = True
        return None

    def _charge(self, runs: EncodedRuns, partitions: int) -> None:
        self._credit.charged_bytes += cost_of(runs.body_bytes, runs.batch_count, partitions)
        for topic_id, (size, records) in runs.traffic.items():
            traffic = self._raft_group.reader.traffic.of(topic_id)
            traffic.bytes_out += size
            traffic.records_out += records

    def _trailer(self, throttled_ms: int) -> bytes:
        """Return the stream's own fields of a response. Protobuf merges concatenated messages."""
        response = FetchStreamResponse(
            request_number=self._request_number,
            charged_bytes=self._credit.charged_bytes,
            throttled_ms=throttled_ms,
            failures=self._partitions.failures,
        )
        self._partitions.failures.clear()
        if self._ends:
            self._reads.authorize(self._call.caller, self._ends.topic.name)
            self._ends.copy_to(response)
            self._ends.sent()
        response.token = token_at(self._raft_group.machine, self._raft_group.machine.applied_index)
        return response.SerializeToString()

    def _await_download(self, position: Position, missed: StillDownloading) -> None:
        def ended(task: asyncio.Task[None]) -> None:
            if self._downloads.get(position) is task:
                del self._downloads[position]
                self._downloaded.append(position)
                self._woken.fire()

        self._downloads[position] = spawn(self._raft_group.reader.remote.wait(missed))
        self._downloads[position].add_done_callback(ended)

    # At the end of the log.

    def _on_change(self) -> None:
        if self._ends is not None:
            self._ends.note(self._subscription.changed)
        try:
            is_pushed = self._is_idle and self._push()
        except Exception:  # noqa: BLE001 - the loop meets it again, and reports it
            is_pushed = False
        if not is_pushed:
            self._is_idle = False
            self._woken.fire()

    def _push(self) -> bool:
        """Send all new batches without a wait. Return False if any rule needs a wait or a closer look."""
        credit, subscription = self._credit, self._subscription
        if subscription.is_woken or self._backlog or self._downloads or not credit.is_ample:
            return False
        if self._raft_group.readiness.is_stale or self._quota.is_exceeded:
            return False
        if len(subscription.changed) > INLINE_WINDOW_BATCHES:
            return False
        known = self._partitions.positions
        positions = [known[key] for key in subscription.changed if key in known]
        topics = {each.place.topic.topic_id: each.place.topic for each in positions}
        if not positions or any(each.end <= each.place.partition.next_offset for each in positions):
            return False
        if self._ends is not None:
            topics[self._ends.topic.topic_id] = self._ends.topic
        if any(
            queue_id_of(each) is not None or not self._call.caller.sees(each.name) for each in topics.values()
        ):
            return False
        runs = self._runs.encode_tail(positions, converts_kafka=self._converts_kafka)
        if runs is None or runs.body_bytes > min(credit.partition_bytes, self._call.share()):
            return False
        cost = cost_of(runs.body_bytes, runs.batch_count, len(positions))
        own = FetchStreamResponse(
            request_number=self._request_number, charged_bytes=credit.charged_bytes + cost
        )
        if self._ends is not None:
            self._ends.copy_to(own)
        if cost > credit.left_bytes or not self._call.try_write(
            b"".join([*runs.pieces, own.SerializeToString()])
        ):
            return False
        if self._ends is not None:
            self._ends.sent()
        self._charge(runs, len(positions))
        self._quota.owe(runs.body_bytes + ROW_BYTES * runs.batch_count)
        for position in positions:
            position.offset = position.place.partition.next_offset
        subscription.take()
        return True


def _quota_bytes(turn: Turn) -> int:
    """Return what a turn counts against a quota: as much as fetches of its partitions would."""
    size = sum(selected.size for selected in turn.alone.values())
    if turn.runs:
        rows = PackedRows.joined([run.rows for run in turn.runs])
        size += body_bytes_of(rows) + ROW_BYTES * len(rows)
    return size


def _embedded(position: Position, response: bytes) -> tuple[bytes, ...]:
    """Encode an item of `fetches` as protobuf, in separate pieces so that its batches are not copied."""
    head = PartitionFetch(
        topic=position.place.topic.name, partition=position.place.number
    ).SerializeToString()
    response_size = varint(len(response))
    size = len(head) + len(_RESPONSE_TAG) + len(response_size) + len(response)
    return _FETCHES_TAG, varint(size), head, _RESPONSE_TAG, response_size, response
