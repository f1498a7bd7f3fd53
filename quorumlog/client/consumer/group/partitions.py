"""The partition assignment of a group member."""

from __future__ import annotations

import asyncio
import inspect
import logging
import time
from collections.abc import Awaitable, Callable, Collection, Coroutine, Iterable, Mapping
from contextlib import AbstractContextManager, nullcontext, suppress
from random import Random
from typing import Any, Final, TypeAlias, TypeVar

from quorumlog.client.base import errors
from quorumlog.client.base.errors import QuorumlogError
from quorumlog.client.base.off_loop import awaited_off_loop, in_thread, off_loop
from quorumlog.client.base.outcomes import in_doubt
from quorumlog.client.base.retries import Backoff, Retry
from quorumlog.client.base.topic_partition import TopicPartition
from quorumlog.client.connection.connection import Connection
from quorumlog.client.consumer import history
from quorumlog.client.consumer.group.claims import DetailedClaim, RowsMissing, choose_first_offsets
from quorumlog.client.consumer.group.gaps import Gap, GapSearch, gaps_error
from quorumlog.client.consumer.group.offset_notes import OffsetNotes, metadata_of
from quorumlog.client.consumer.group.options import Claim, GroupOptions, OffsetStore, OnPartitions
from quorumlog.client.consumer.group.reading import GroupReading
from quorumlog.client.consumer.group.stream import MemberStream
from quorumlog.client.consumer.group.subscription import why_unreadable
from quorumlog.proto import service_pb2
from quorumlog.proto.token import Token

log = logging.getLogger("quorumlog.client")

pb = service_pb2

_LOOK_S: Final = 0.02  # poll interval while the user is still processing a record
_CLAIM_AGAIN: Final = Backoff(first_s=0.2, most_s=5.0)  # in the program's own database
_ASSIGNING_S: Final = 3.0  # a leader gathers members for up to two seconds before it assigns partitions

_Assignment = service_pb2.GroupOffset
_Key: TypeAlias = tuple[int, int, int]  # of an assignment: the topic's id, the partition and the fence
_Value = TypeVar("_Value")


class MemberPartitions:
    """Tracks a member's assigned partitions and their committed offsets.

    - Each commit carries the fence (generation number) of the partition's assignment. A rebalance or a reset
      of the group's offsets increases the fence, so that older commits are rejected.
    - If a partition is lost before its delivered records are committed, the next commit raises GroupFenced.
    - No records are delivered while the outcome of a transaction with this consumer's offsets is unknown.
    - No commit passes deleted records before the application is told of them.
    """

    def __init__(
        self,
        connection: Connection,
        options: GroupOptions,
        reading: GroupReading,
        wake: Callable[[], None],
        stream: MemberStream,
    ) -> None:
        self.options = options
        self._connection = connection
        self._reading = reading
        self._stream = stream
        self._wake = wake
        self._assignments: dict[TopicPartition, _Assignment] = {}  # currently owned
        self._committed: dict[TopicPartition, int] = {}
        # By transactions: place -> assignment, offset.
        self._landed: dict[tuple[int, int], tuple[int, int]] = {}
        self._returning: dict[TopicPartition, _Assignment] = {}  # being released
        # Lost assignments with records that the user did not commit, and the offsets that would cover those.
        self._abandoned: dict[_Key, tuple[TopicPartition, range]] = {}
        self._skipped: dict[TopicPartition, range] = {}  # see OffsetNotes; only with an offset store
        self._gap_search = GapSearch(connection, reading)
        self._outcome: Callable[[], Awaitable[bool]] | None = None  # of a transaction: see failed()
        self._calling = asyncio.Lock()  # one callback at a time
        self._committing = asyncio.Lock()  # an older commit that is tried again must not undo a newer one
        self._is_undone = False  # a transaction in the program's own database was fenced
        if hasattr(options.offsets, "_on_fenced"):
            options.offsets._on_fenced = self._undone  # type: ignore[union-attr]

    def __bool__(self) -> bool:
        return bool(self._assignments)

    # For the membership.

    def fill_join(self, join: service_pb2.MemberJoin) -> None:
        join.held.extend(self.assignments)

    async def on_message(
        self, message: service_pb2.GroupMessage, begin: Callable[[Coroutine[Any, Any, None]], object]
    ) -> None:
        kind = message.WhichOneof("message")
        if kind == "give":
            await self.take(message.give)
        elif kind == "give_back":
            begin(self.release(places(message.give_back)))
        elif kind == "lost":
            await self.lose(places(message.lost))

    async def heartbeat(self) -> None:
        """Commit the processed records, if there are new ones."""
        if self.options.commit == "after":
            offsets = self._news(self._reading.done(self._read))
            with self._settling(offsets, alone=True):
                await self._commit(
                    {partition: self._assignments[partition] for partition in offsets}, offsets
                )

    def disconnected(self) -> None:
        """Do nothing: partitions stay assigned while the member reconnects to the leader."""

    def end(self) -> None:
        """Do nothing: there is no state to clean up."""

    async def prepare_leave(self, leave: service_pb2.MemberLeave) -> None:
        """Commit the processed records in the same message that leaves the group."""
        leave.offsets.extend(self.last_commits())

    @property
    def assignments(self) -> list[service_pb2.GroupOffset]:
        """The assignments of the partitions being read, which the member reports when it rejoins."""
        return [self._assignments[partition] for partition in self._read]

    @property
    def unprocessed(self) -> int:
        """The number of offsets that were delivered to the application but are not known to be processed."""
        positions = self._reading.positions(self._read)
        return sum(positions[each] - offset for each, offset in self._reading.done(positions).items())

    @property
    def _read(self) -> Collection[TopicPartition]:
        """The partitions being read; none if the external offset store has fenced this consumer."""
        if self._is_undone:
            return ()
        # Not a set: the order of a commit must not depend on string hashes, or simulated runs would differ.
        return dict.fromkeys(filter(self._reading.partitions.__contains__, self._assignments))

    def _is_read(self, partition: TopicPartition) -> bool:
        return (
            not self._is_undone and partition in self._assignments and partition in self._reading.partitions
        )

    async def is_idle(self) -> bool:
        """Ask the leader to confirm that this consumer has nothing left to read. Raises Unavailable."""
        request = pb.DescribeGroupRequest(group=self.options.group, consistency=pb.CONSISTENCY_LINEARIZABLE)
        described = await self._connection.call(request)
        partitions, since_s = described.partitions, asyncio.get_running_loop().time() - self._stream.joined_s
        if not self._stream.is_open or described.is_assigning or (not partitions and since_s < _ASSIGNING_S):
            return False
        # A member that died with the last leader keeps its partitions for a whole lease under the new one.
        held_s = self.options.session_timeout_ms / 1000 + _ASSIGNING_S if self._stream.joins > 1 else 0.0
        for each in partitions:
            partition = TopicPartition(each.topic, each.partition)
            if self._is_read(partition) and self._reading.position(partition) < each.start:
                return False  # the application has yet to be told of deleted records
            may_have_gap = each.offset <= each.start > 0  # which comes with the partition's assignment
            if (max(each.offset, each.start) >= each.end and not may_have_gap) or each.HasField("stopped_at"):
                continue
            if each.member_id == self._stream.member_id:
                if not self._is_read(partition) or self._reading.fetched(partition) < each.end:
                    return False
            elif since_s < max(held_s, 0.0 if each.member_id else _ASSIGNING_S):
                return False
        return True

    # Assignment and revocation.

    async def take(self, given: service_pb2.PartitionsGiven) -> None:
        """Start reading the partitions that the leader has assigned."""
        assignments = dict(zip(places(given), given.partitions, strict=True))
        token = Token(given.token)
        for assignment in assignments.values():
            if assignment.HasField(
                "gap_start"
            ):  # the fetch then meets the gap, like that of a running member
                assignment.offset = assignment.gap_start
        if self.options.offsets is not None and not await self._claim(self.options.offsets, assignments):
            return
        for assignment in assignments.values():
            granted_at, landed = self._landed.get((assignment.topic_id, assignment.partition), (0, 0))
            if granted_at == assignment.granted_at:  # a repeat: the leader had not yet seen this assignment
                assignment.offset = max(assignment.offset, landed)
        self._abandon(assignments)  # the group's offsets were reset
        self._reading.add(given.partitions, token, self._stream.group_id)
        self._assignments |= assignments
        self._committed |= {partition: assignment.offset for partition, assignment in assignments.items()}
        await self._call(self.options.on_assigned, assignments)
        # The callback may have been slow: some partitions may have been lost or reassigned since.
        self._reading.start(_in_turn(_kept(assignments, self._assignments), assignments))
        self._wake()

    async def _claim(self, store: OffsetStore, assignments: Mapping[TopicPartition, _Assignment]) -> bool:
        """Resume at the offsets in the offset store. Return False if another consumer owns the partitions."""
        self._reading.hold(assignments)
        while self._reading.is_in_flight(assignments):  # noqa: ASYNC110
            await asyncio.sleep(_LOOK_S)  # records in flight are saved under the previous assignment
        claims = {partition: _claim_of(assignment) for partition, assignment in assignments.items()}
        failures = 0
        while True:
            try:
                stored = await self._stored(store, claims)
                break
            except RowsMissing as rows:
                group = self.options.group
                if not await choose_first_offsets(self._connection, group, rows, claims, assignments):
                    self._stream.abort()
                    return False
            except errors.GroupFenced as error:
                log.warning("group %s: %s", self.options.group, error)
                fences = {partition: claim.fence for partition, claim in claims.items()}
                with suppress(errors.Unavailable, errors.PermissionDenied):
                    await history.check_refusal(self._connection, self.options.group, fences)
                self._stream.abort()  # on the next stream, the leader reports the owners
                return False
            except Exception as error:  # noqa: BLE001 - whatever the driver raises
                failures += 1
                log.warning("group %s: cannot load the stored offsets: %r", self.options.group, error)
                await asyncio.sleep(_CLAIM_AGAIN.pause_s(failures, self._connection.random))
        marks = getattr(store, "_history_marks", {})
        while True:
            with suppress(errors.Unavailable):
                await history.check_claim(self._connection, self.options.group, marks)
                break
            await asyncio.sleep(_LOOK_S)
        for partition, offset in stored.items():
            skipped = self._skipped[partition] = OffsetNotes.parse(assignments[partition].metadata).skipped
            if offset not in skipped:
                del self._skipped[partition]
            assignments[partition].offset = skipped.stop if offset in skipped else offset
        return True

    async def _stored(
        self, store: OffsetStore, claims: Mapping[TopicPartition, Claim]
    ) -> Mapping[TopicPartition, int]:
        """Claim partitions in the offset store, and return its offsets. Raises whatever the store does."""
        if inspect.iscoroutinefunction(store.claim):
            stored = await awaited_off_loop(store.claim(self.options.group, claims))
        else:
            stored = await in_thread(store.claim, self.options.group, claims)
        return dict(stored)

    async def release(self, partitions: Iterable[TopicPartition]) -> None:
        """Wait for the records in flight, commit, and release the partitions."""
        assignments = {each: self._assignments[each] for each in partitions if each in self._assignments}
        assignments = {
            each: assignment
            for each, assignment in assignments.items()
            if self._returning.get(each) is not assignment
        }
        self._returning |= assignments
        self._reading.hold(assignments)
        try:
            while self._reading.is_in_flight(_kept(assignments, self._assignments)):  # noqa: ASYNC110
                await asyncio.sleep(_LOOK_S)  # the user may be on a thread of its own
            await self._call(self.options.on_revoked, _kept(assignments, self._assignments))
            kept = _kept(assignments, self._assignments)
            self._abandon(kept)
            if kept:
                commits = self._last_commits(kept)
                self._reading.end(kept)  # first: a later commit that named them would be refused as a whole
                await self._stream.commit(commits, release=True, keep=self.options.commit == "manual")
            for partition in kept:
                del self._assignments[partition]
        except QuorumlogError as error:
            log.debug("group %s: failed to release partitions: %s", self.options.group, error)
            self._reading.end(_kept(assignments, self._assignments))
            self._stream.abort()  # on the next stream, the leader reports their state
        finally:
            for partition in _kept(assignments, self._returning):
                del self._returning[partition]

    def stop(self, partitions: Iterable[TopicPartition] | None = None) -> list[TopicPartition]:
        """Stop reading these partitions (default: all) without unassigning them, and return them."""
        lost = list(self._assignments if partitions is None else partitions)
        self._abandon(lost)
        self._reading.end(lost)
        return lost

    async def lose(self, partitions: Iterable[TopicPartition] | None = None) -> None:
        """Drop these partitions (default: all) without committing, because others may own them by now."""
        lost = self.stop(partitions)
        held = [partition for partition in lost if self._assignments.pop(partition, None) is not None]
        await self._call(self.options.on_lost, held)

    def last_commits(self) -> list[service_pb2.GroupOffset]:
        """Return the offsets to commit when the consumer leaves its group; none with manual commits."""
        if self.options.commit == "manual":
            return []
        return self._last_commits(self._read)

    def _last_commits(self, partitions: Collection[TopicPartition]) -> list[_Assignment]:
        """Return the offsets at which the next owner should begin if the partitions are released now."""
        offsets = self._committed  # not looked at for "manual"
        if self.options.commit == "after" and not self._is_undone:
            offsets = self._reading.done(partitions)
        elif self.options.commit == "before" and not self._is_undone:
            offsets = self._reading.positions(partitions)  # the count may exceed what the user has received
        return [self._commit_of(self._assignments[each], offsets[each]) for each in partitions]

    def _commit_of(self, assignment: _Assignment, offset: int) -> _Assignment:
        """Build the message that commits an offset, with the fence of the partition's assignment."""
        partition = TopicPartition(assignment.topic, assignment.partition)
        if self.options.offsets is not None and (removed := self._reading.removed_before(partition, offset)):
            self._skipped[partition] = removed
        return pb.GroupOffset(
            topic_id=assignment.topic_id,
            partition=assignment.partition,
            offset=offset,
            granted_at=assignment.granted_at,
            metadata=metadata_of(self._reading.began(partition, offset), self._skipped.get(partition)),
        )

    def _abandon(self, partitions: Iterable[TopicPartition]) -> None:
        """With manual commits, note which of these lost partitions had delivered but uncommitted records."""
        if self.options.commit != "manual":
            return
        for partition, position in self.positions_in(partitions).items():
            covering = self._reading.equivalents(partition, position)
            if self._committed[partition] not in covering:
                self._abandoned[_key(self._assignments[partition])] = partition, covering

    def _cover(self, offsets: Mapping[_Key, int]) -> None:
        """Forget the lost partitions whose records were committed by a commit that was already in flight."""
        for key in self._abandoned.keys() & offsets.keys():
            partition, covering = self._abandoned[key]
            if offsets[key] in covering and not self._is_read(partition):  # else they may be redelivered
                del self._abandoned[key]

    async def _call(self, callback: OnPartitions | None, partitions: Iterable[TopicPartition]) -> None:
        """Run a rebalance callback, if one is set, and log any exception from it."""
        chosen = list(partitions)
        if callback is None or not chosen:
            return
        async with self._calling:
            try:
                called = await off_loop(callback, chosen)
                if inspect.isawaitable(called):
                    await awaited_off_loop(called)
            except Exception:
                log.exception("a rebalance callback of group %s failed", self.options.group)

    # Commits.

    async def commit(self, offsets: Mapping[TopicPartition, int] | None = None) -> None:
        """Commit `offsets`, or all delivered records, retrying across leader changes.

        Raises GroupFenced, Unavailable, OutcomeUnknown and others.
        """
        if offsets is None:
            self._check_abandoned()
            offsets = self._reading.positions(self._read)
        # A retry names the same assignments, so that it cannot undo a reset of the group's offsets.
        assignments = {partition: self._assignment(partition) for partition in offsets}
        self._reading.watch_gaps(offsets)
        deadline_s = time.monotonic() + self._connection.options.request_timeout_ms / 1000
        retry = Retry(deadline_s, self._connection.random)
        with self._settling(offsets):
            async with self._committing:
                while True:
                    try:
                        return await self._commit(assignments, offsets, is_explicit=True)
                    except errors.QuorumlogError as error:  # a repeat changes nothing
                        pause_s = retry.after(error, time.monotonic())
                        if not isinstance(error, errors.Unavailable | errors.OutcomeUnknown):
                            raise (in_doubt(error) if retry.ambiguous else error) from None
                        if pause_s is None:
                            raise retry.verdict(error, write=True) from None
                        self._connection.meter.retried(error)
                    await asyncio.sleep(pause_s)

    async def _commit(
        self,
        assignments: Mapping[TopicPartition, _Assignment],
        offsets: Mapping[TopicPartition, int],
        *,
        is_explicit: bool = False,
    ) -> None:
        """Make one attempt to commit. `is_explicit` is set if the application requested it."""
        if not assignments:
            return
        await self._stream.commit(
            [self._commit_of(assignment, offsets[each]) for each, assignment in assignments.items()]
        )
        kept = {partition: offsets[partition] for partition in _kept(assignments, self._assignments)}
        self._committed |= kept
        if self._abandoned:
            self._cover({_key(assignment): offsets[each] for each, assignment in assignments.items()})
        if is_explicit:
            self._reading.confirm(kept)
        for partition, assignment in assignments.items():
            if (
                assignment.topic_id,
                assignment.partition,
            ) in self._landed:  # this commit is newer, also if it is lower
                self._landed[assignment.topic_id, assignment.partition] = (
                    assignment.granted_at,
                    offsets[partition],
                )

    def _settling(
        self, offsets: Mapping[TopicPartition, int], *, alone: bool = False
    ) -> AbstractContextManager[None]:
        """Return the tracing span for an offset commit, if tracing is enabled."""
        tracing = self._connection.tracing
        if tracing is None or not offsets:
            return nullcontext()
        topics = list(dict.fromkeys(partition.topic for partition in offsets))
        return tracing.settling("commit", topics, self.options.group, alone=alone)

    async def on_seek(self, before: Mapping[TopicPartition, int]) -> None:
        """Commit the new positions after a seek. If that fails, seek back to `before` and raise."""
        assignments = {each: self._assignments[each] for each in before if each in self._assignments}
        for partition in before:
            self._reading.moved(partition)
        for assignment in assignments.values():
            self._landed.pop((assignment.topic_id, assignment.partition), None)
        try:
            await self.commit({partition: self._reading.position(partition) for partition in before})
        except BaseException:
            for partition in _kept(assignments, self._assignments):
                self._reading.rewind(partition, before[partition])
            raise

    async def skip_gaps(self, met: Mapping[TopicPartition, errors.OffsetOutOfRange]) -> bool:
        """Move the group past all records that were deleted before it read them, and raise an error for them.

        `met` has the fetch errors so far. The commit comes first, so that a program that the error ends does
        not get it again. Returns False if other records must be delivered first, and True if the partitions
        have changed meanwhile, so that the caller must look again.
        """
        cause = next(iter(met.values()))
        if not self._gap_search.knows(cause):
            await self._gap_search.look_up(cause, {partition.topic for partition in self._read})
            return True
        topic_ids = {each: self._assignments[each].topic_id for each in self._read}
        if not (gaps := self._gap_search.gaps(met, topic_ids)):
            return False
        # Unlike trimmed records, lost ones can follow records that still exist and are not processed yet.
        is_careful = cause.is_lost and self.options.commit == "manual"
        before = {gap.partition: gap.first for gap in gaps if not (is_careful and self._is_ahead(gap))}
        for gap in gaps:
            self.options.report_gap(*gap)  # the error is lost if the read is cancelled
            self._reading.rewind(gap.partition, gap.after)
            if self.options.offsets is not None:
                self._skipped[gap.partition] = range(gap.first, gap.after)
        try:
            await self.on_seek(before)
        except BaseException as failure:
            for partition in before:
                self._skipped.pop(partition, None)
            if not isinstance(failure, errors.GroupFenced):
                raise
            for gap in [each for each in gaps if each.partition not in before]:
                self._reading.rewind(gap.partition, gap.first)
            return True  # the next owner gets the error for a partition that has been reassigned
        raise gaps_error(self.options, gaps, cause)

    def _is_ahead(self, gap: Gap) -> bool:
        return self._committed[gap.partition] not in self._reading.equivalents(gap.partition, gap.first)

    def uncommitted(self, first: int = 0) -> dict[TopicPartition, int]:
        """Return each partition's first uncommitted offset among the records in flight from index `first`."""
        return {each: at for each, at in self._reading.uncommitted(first).items() if self._is_read(each)}

    def redeliver(self, first: int) -> None:
        """Deliver the uncommitted records in flight again, from index `first` on."""
        self._reading.redeliver(first)

    async def first_unprocessed(self, left_at: int) -> int:
        """Return the index from which the records in flight are in doubt, unless they are committed.

        An offset store knows better than the loop: a rollback also undoes the records before `left_at`. So
        the records that it has count as committed, and all others are in doubt. Raises whatever it does.
        """
        if self.options.offsets is None:
            return left_at
        if not (assignments := {each: self._assignments[each] for each in self.uncommitted()}):
            return 0
        claims = {each: _claim_of(assignment) for each, assignment in assignments.items()}
        try:
            stored = await self._stored(self.options.offsets, claims)
        except errors.GroupFenced:
            self._undone()
        else:
            self._reading.confirm(
                {each: stored[each] for each in _kept(assignments, self._assignments) if each in stored}
            )
        return 0

    def positions(self) -> dict[TopicPartition, tuple[_Assignment, int]]:
        """Return the positions to rewind to if an at-most-once commit fails; {} in other commit modes."""
        if self.options.commit != "before":
            return {}
        return {
            each: (self._assignments[each], at) for each, at in self._reading.positions(self._read).items()
        }

    async def on_delivered(self, before: Mapping[TopicPartition, tuple[_Assignment, int]]) -> None:
        """With commit="before" (at-most-once), commit records just before the application gets them.

        If the commit fails, this rewinds to the positions in `before` and raises, so that a later poll
        returns the records.
        """
        if self.options.commit != "before":
            return
        try:
            await self.commit(self._news({each: self._reading.taken(each) for each in self._read}))
        except BaseException:
            for partition, (assignment, offset) in before.items():
                if self._assignments.get(partition) is assignment:
                    self._reading.rewind(partition, offset)
            raise

    async def committed(self, partitions: Collection[TopicPartition]) -> dict[TopicPartition, int | None]:
        """Return the committed offsets of these partitions, by default the assigned ones."""
        if self._assignments.keys() >= set(partitions):
            return {partition: self._committed[partition] for partition in partitions or self._assignments}
        return await self._asked(partitions)

    async def _asked(self, partitions: Collection[TopicPartition]) -> dict[TopicPartition, int | None]:
        """Fetch the group's committed offsets from the cluster."""
        request = pb.DescribeGroupRequest(
            group=self.options.group,
            topics={partition.topic for partition in partitions},
            consistency=pb.CONSISTENCY_LINEARIZABLE,
        )
        found = {
            (each.topic, each.partition): each.offset
            for each in (await self._connection.call(request)).partitions
            if each.HasField("offset")
        }
        return {partition: found.get(partition) for partition in partitions}

    def _news(self, offsets: Mapping[TopicPartition, int]) -> dict[TopicPartition, int]:
        return {each: end for each, end in offsets.items() if end != self._committed.get(each)}

    def _check_abandoned(self) -> None:
        """Raise GroupFenced, once, if a partition was lost before its delivered records were committed."""
        abandoned = sorted({partition for partition, _ in self._abandoned.values()})
        self._abandoned.clear()
        if abandoned:
            names = ", ".join(f"{each.topic}/{each.partition}" for each in abandoned[:5])
            problem = f"this consumer lost {names} before committing; the records will be redelivered"
            raise errors.GroupFenced(f"group {self.options.group}: {problem}")

    def _assignment(self, partition: TopicPartition) -> _Assignment:
        if partition not in self._assignments:
            place = f"{partition.topic}/{partition.partition}"
            raise errors.GroupFenced(f"group {self.options.group}: {place} is not assigned to this consumer")
        return self._assignments[partition]

    # Transactions with the offsets of this consumer.

    def committed_under(self, fences: Mapping[TopicPartition, int]) -> dict[TopicPartition, int]:
        """Return the committed offsets of partitions still assigned under the generations in `fences`."""
        return {
            partition: self._committed[partition]
            for partition, fence in fences.items()
            if self._is_read(partition) and self._assignments[partition].granted_at == fence
        }

    def may_keep(self, fences: Mapping[TopicPartition, int]) -> bool:
        """Return whether each partition is still assigned under its given fence and is not being revoked."""
        return len(self.committed_under(fences)) == len(fences) and self._returning.keys().isdisjoint(fences)

    async def can_read(self, fences: Mapping[TopicPartition, int]) -> bool:
        """Return whether these partitions' topics still exist and are readable. Raises Unavailable."""
        if len(self.committed_under(fences)) < len(fences):
            return False
        for topic, topic_id in {each.topic: self._assignments[each].topic_id for each in fences}.items():
            if await why_unreadable(self._connection, topic, topic_id):
                return False
        return True

    def positions_in(self, partitions: Iterable[TopicPartition]) -> dict[TopicPartition, int]:
        """Return the offset after the last delivered record for each of these partitions that is assigned."""
        return self._reading.positions(filter(self._is_read, partitions))

    async def commit_gaps(self) -> None:
        """Commit the consumer's current positions, to move the group's offsets past deleted records.

        The caller must ensure that all records delivered to the application are already committed.
        """
        if offsets := self._news(self.positions_in(self._assignments)):
            with suppress(errors.GroupFenced, errors.OutcomeUnknown):
                await self.commit(offsets)

    def rewind(self, partitions: Iterable[TopicPartition]) -> None:
        """Redeliver the uncommitted records of these partitions."""
        for partition, position in self.positions_in(partitions).items():
            if position != self._committed[partition]:
                self._reading.rewind(partition, self._committed[partition])

    def for_transaction(
        self, offsets: Mapping[TopicPartition, int] | None = None, input_count: int = 0
    ) -> service_pb2.GroupCommit | None:
        """Build the offset commit for a transaction, or return None if no offset has changed.

        Without `offsets`, it covers all delivered records, and raises GroupFenced if one of their partitions
        was reassigned. A caller that passes `offsets` must ensure that their partitions are still assigned.
        `input_count` is the number of records whose results a processor commits.
        """
        if offsets is None:
            self._check_abandoned()
            offsets = self._reading.positions(self._read)
        news = [each for each, offset in offsets.items() if offset != self._committed[each]]
        if input_count:
            self._check_advance(sum(offsets[each] - self._committed[each] for each in news), input_count)
        if not news:
            return None
        self._reading.watch_gaps({each: offsets[each] for each in news})
        return pb.GroupCommit(
            group_id=self._stream.group_id,
            member_id=self._stream.member_id,
            offsets=[self._commit_of(self._assignments[each], offsets[each]) for each in news],
        )

    def _check_advance(self, offset_count: int, input_count: int) -> None:
        """Refuse more inputs than the offsets advance by. Only a bug that repeats records can cause that."""
        if input_count > offset_count:
            raise QuorumlogError(
                f"internal error: group {self.options.group}: the results of {errors.records(input_count)} "
                f"would be committed, but the offsets advance by only {offset_count}",
                metadata={
                    "group": self.options.group,
                    "input_count": str(input_count),
                    "offset_count": str(offset_count),
                },
                hint="report this bug; the transaction was not committed, and its records are redelivered",
            )

    def on_committed(self, commit: service_pb2.GroupCommit | None) -> None:
        """Record the offsets that a transaction has committed."""
        self._outcome = None
        found = {} if commit is None else {_key(offset): offset.offset for offset in commit.offsets}
        self._cover(found)
        self._landed |= {(topic, number): (at, offset) for (topic, number, at), offset in found.items()}
        for partition, assignment in self._assignments.items():
            offset = found.get(_key(assignment))
            if offset is None:
                continue
            self._committed[partition] = offset
            if self._is_read(partition) and self._reading.position(partition) < offset:
                self._reading.rewind(partition, offset)  # it was lost and reassigned meanwhile

    def failed(self, outcome: Callable[[], Awaitable[bool]] | None) -> None:
        """Rewind the consumer to its committed offsets after a failed transaction, if `outcome` is None.

        Otherwise the transaction is in doubt, and `outcome()` returns whether it committed. The consumer then
        keeps its positions, and awaits `outcome()` before it delivers more records.
        """
        self._outcome = outcome
        if outcome is None:  # the records of lost partitions have failed with it: the next commit has none
            self._abandoned.clear()
        for partition in list(self._read):
            offset = self._committed[partition] if outcome is None else self._reading.position(partition)
            self._reading.rewind(partition, offset)

    def _undone(self) -> None:
        """Make the next read rejoin the group, after the offset store refused to save. Thread-safe."""
        self._is_undone = True
        self._reading.withdraw()

    async def settle(self) -> None:
        """Prepare the consumer to deliver records again after a failed or uncertain offset commit.

        If the external offset store has rejected a save, drop the assignment and rejoin the group. If a
        transaction with this consumer's offsets has an unknown outcome, find out whether it committed.
        """
        if self._is_undone:
            self._is_undone = False
            self._stream.abort()  # the leader reassigns the partitions, and they are claimed again
            await self.lose()
        outcome = self._outcome
        if outcome is None:
            return
        try:
            await outcome()  # it calls landed() or failed()
        except errors.OutcomeUnknown:  # the cluster has forgotten it; the offsets tell
            found = await self._asked(list(self._read))
            self._committed |= {
                partition: offset for partition, offset in found.items() if offset is not None
            }
            self.failed(None)


def places(given: service_pb2.PartitionsGiven) -> list[TopicPartition]:
    """Return the topic partitions that an assignment or revocation message lists."""
    return [TopicPartition(each.topic, each.partition) for each in given.partitions]


def _in_turn(
    partitions: Iterable[TopicPartition], assignments: Mapping[TopicPartition, _Assignment]
) -> list[TopicPartition]:
    """Return an order that changes with the group's progress, so that short runs begin at each partition."""
    ordered = list(partitions)
    if progress := sum(each.offset for each in assignments.values()):
        Random(progress).shuffle(ordered)
    return ordered


def _kept(
    assignments: Mapping[TopicPartition, _Value], present: Mapping[TopicPartition, _Value]
) -> list[TopicPartition]:
    """Return the partitions whose assignment is the same object in `assignments` and in `present`."""
    return [
        partition for partition, assignment in assignments.items() if present.get(partition) is assignment
    ]


def _key(assignment: _Assignment) -> _Key:
    return assignment.topic_id, assignment.partition, assignment.granted_at


def _claim_of(assignment: _Assignment) -> DetailedClaim:
    claim = DetailedClaim(
        assignment.granted_at, assignment.offset, f"{assignment.topic_id}/{assignment.created_ms}"
    )
    claim.restored_ends = tuple(
        each for each in assignment.restored_ends.items() if each[0] <= assignment.granted_at
    )
    if (sought_at := OffsetNotes.parse(assignment.metadata).sought_at) <= assignment.granted_at:
        claim.sought_at = sought_at
    return claim
