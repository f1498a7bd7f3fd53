"""What stands between the engine and its mistakes: each correction, with a way to take it away.

Only for tests, and only by patching the code under test: `without(correction)` runs a block of code in a
process where that one correction is missing. test_corrections.py asks that random runs then find a violation,
within `seeds` runs of `mix`; so it is known that the judge would notice if a later change lost the
correction.

The hazards are those of tests/unit/raft/hazards.md. test_scenarios*.py script what random runs cannot see.
"""

from __future__ import annotations

from collections.abc import Callable, Generator, Sequence
from contextlib import contextmanager
from dataclasses import dataclass, replace
from typing import Any, Final
from unittest.mock import patch

from quorumlog.client.base.errors import GroupFenced, OutcomeUnknown, Unavailable
from quorumlog.client.transaction.processor import AsyncProcessor
from quorumlog.node.cleaner import planner
from quorumlog.node.cleaner.plan import Compaction
from quorumlog.node.config import data_directory as directory
from quorumlog.node.machine import commands
from quorumlog.node.machine.group import job_acks, offsets, ownership
from quorumlog.node.machine.producer import producers, transactions
from quorumlog.node.raft_group import freshness as consistency
from quorumlog.raft import durability, membership, peers, snapshot
from quorumlog.raft import hard_state as hardstate
from quorumlog.raft import read_index as reads
from quorumlog.raft.log import Accepted, RaftLog
from quorumlog.raft.maintenance import archive_keeper, archive_replicator, confirmations
from quorumlog.storage import recovery, stamp

Patch = tuple[object, str, object]  # owner, name, replacement


@dataclass(frozen=True, slots=True)
class Correction:
    """A correction that can be taken away, and where its absence shows."""

    name: str
    hazard: str  # of tests/unit/raft/hazards.md
    mix: str
    seeds: int  # within so many, from `first` on, a violation is found
    patches: Callable[[], Sequence[Patch]]
    nodes: int = 3
    first: int = 0  # where violations are rare: the seed that showed one last


@contextmanager
def without(correction: Correction) -> Generator[None]:
    """Run the block with this correction missing."""
    patchers = [patch.object(owner, name, value) for owner, name, value in correction.patches()]
    for patcher in patchers:
        patcher.start()
    try:
        yield
    finally:
        for patcher in patchers:
            patcher.stop()


# Admission ----------------------------------------------------------------------------------------


def _truncating_admission() -> Sequence[Patch]:
    """As in pysyncobj: everything after the previous entry is deleted, whether it matches or not."""
    real = RaftLog.check_append

    def check_append(log, previous_index, previous_term, frames):
        if previous_index > log.last_index or log.term_at(previous_index) != previous_term:
            return real(log, previous_index, previous_term, frames)
        conflict = previous_index + 1 if log.last_index > previous_index else None
        return Accepted(frames, conflict, previous_index + len(frames))

    return [(RaftLog, "check_append", check_append), (RaftLog, "truncate_from", _truncate_anything)]


def _truncate_anything(self: Any, index: int) -> None:
    """RaftLog.truncate_from without its assertion: the history is to notice, not the journal."""
    self.members.truncated_from(index)
    self.log.truncate_from(index)
    self._recent.truncate_from(index)
    self._follow_log()


def _unclamped_commit() -> Sequence[Patch]:
    """As in pysyncobj: a follower commits to the end of its log, whether the message covered it or not."""
    return [(RaftLog, "follow_commit", lambda log, commit, _: log.commit_to(min(commit, log.last_index)))]


# Durability ---------------------------------------------------------------------------------------


def _acks_before_durable() -> Sequence[Patch]:
    """Without the product's assertion: the simulation is to notice."""
    return [
        (durability.Durability, "countable", lambda self, index: index),
        (durability.Durability, "check", lambda self, index: None),
    ]


def _leader_counts_itself_early() -> Sequence[Patch]:
    """The followers' copies are durable; the leader's own is counted before it is."""
    real = durability.Durability.countable

    def countable(self: Any, index: int) -> int:
        return index if self._engine.is_leader else real(self, index)

    return [
        (durability.Durability, "countable", countable),
        (durability.Durability, "check", lambda self, index: None),
    ]


def _recovered_tail_is_believed() -> Sequence[Patch]:
    """What a new process finds in the page cache is taken as durable."""
    return [
        (recovery.LastSegment, "_leave_to_disk", lambda self: None),
        (recovery.LastSegment, "_record_durable", lambda self, active: None),
    ]


def _votes_are_forgotten() -> Sequence[Patch]:
    """Term and vote are replaced without a sync."""

    def write(self: Any, term: int, vote: str | None, voter: bool, **options: bool) -> None:
        temporary = self.path.with_name("unsynced.tmp")
        file = self.files.open(temporary, create=True)
        saved = hardstate.Saved(term, vote, voter, self._directory_id, self.incarnation, **options)
        file.pwritev([saved.encode()], 0)
        self.files.rename(temporary, self.path)

    return [(hardstate.HardState, "_write", write)]


# Voters -------------------------------------------------------------------------------------------


def _wiped_nodes_vote() -> Sequence[Patch]:
    """A name is enough: whatever directory stands behind it votes and is counted."""

    def make(self: Any, *arguments: Any, **options: Any) -> None:
        real(self, *arguments, **options)
        self.voter = True

    real = hardstate.HardState.__init__
    return [
        (hardstate.HardState, "__init__", make),
        (peers.Peers, "count", lambda self, peer_id, *more: self._members.is_voter(peer_id)),
        (peers.Peers, "may_elect", lambda self, peer_id: self._members.is_voter(peer_id)),
        (membership.Members, "why_not", lambda self, *more, **options: None),
    ]


def _lost_files_make_a_new_directory() -> Sequence[Patch]:
    """As in format 1 of node-id: a missing file was never there."""

    def decode(file: Any, content: bytes) -> directory.Identity:
        return replace(real(file, content), files=directory.UNSAID)

    real = directory.Identity.decode
    return [(directory.Identity, "decode", decode)]


def _peers_remember_nothing() -> Sequence[Patch]:
    """What a directory has confirmed is its own affair."""
    return [(confirmations.Record, "why_stale", lambda self, identity: None)]


def _starts_are_not_counted() -> Sequence[Patch]:
    """A copy may say that it was started as often as the directory that it is a copy of."""
    return [(confirmations.Record, "is_copy", lambda self, identity: False)]


def _copies_are_not_noticed() -> Sequence[Patch]:
    """Nor do peers that know better report it: they are away, or have forgotten it themselves."""
    return [(stamp.Stamp, "differs", lambda self, other: False)]


# Reads --------------------------------------------------------------------------------------------


def _reads_without_a_round() -> Sequence[Patch]:
    """A node that believes to lead answers linearizable reads."""

    def finish_round(self: Any) -> None:
        current, self._round = self._round, None
        for read in current.reads if current is not None else ():
            read.resolve(current.index)

    return [(reads.Reads, "_finish_round", finish_round)]


def _reads_before_the_no_op() -> Sequence[Patch]:
    """A new leader answers linearizable reads before it knows all earlier acknowledged entries."""

    return [(reads.Reads, "_may_confirm", property(lambda self: self._engine.is_leader))]


def _sessions_do_not_wait() -> Sequence[Patch]:
    async def applied(self: Any, index: int, deadline: Any) -> None:
        return None

    return [(consistency.Freshness, "applied", applied)]


# Snapshots and producers --------------------------------------------------------------------------


def _stale_snapshots_are_installed() -> Sequence[Patch]:
    return [(snapshot.SnapshotReceiver, "_is_redundant", lambda self, message: False)]


def _repeats_are_appended() -> Sequence[Patch]:
    """A batch that was sent again is appended again."""

    def check(self: Any, append: producers.Sequenced, staged: producers.Staged) -> Any:
        checked = real(self, append, staged)
        return None if isinstance(checked, producers.Appended) else checked

    real = producers.Producers.check_append
    return [(producers.Producers, "check_append", check)]


def _conditions_come_before_repeats() -> Sequence[Patch]:
    """A transaction that is sent again is refused by its own success."""
    return [(commands, "_first_results", lambda steps, context: None)]


def _numbers_are_of_all_epochs() -> Sequence[Patch]:
    """The last transaction of an earlier epoch counts as one of this epoch."""

    def first_result(self: Any, transaction: Any, context: Any) -> Any:
        producer = self._producers.find(transaction.producer_id, transaction.epoch)
        last = getattr(producer, "last", None)
        if last is None or last.epoch == transaction.epoch:
            return real(self, transaction, context)
        producer.last = last._replace(epoch=transaction.epoch)
        try:
            return real(self, transaction, context)
        finally:
            producer.last = last

    real = transactions.Transactions._first_result
    return [(transactions.Transactions, "_first_result", first_result)]


def _old_epochs_go_on() -> Sequence[Patch]:
    """A process that was taken for dead writes beside its successor."""

    def find(self: Any, producer_id: int, epoch: int) -> Any:
        found = self._by_id.get(producer_id)
        return found if found is not None else real(self, producer_id, epoch)

    real = producers.Producers.find
    return [(producers.Producers, "find", find)]


def _marks_are_forgotten() -> Sequence[Patch]:
    """A relay that is started again does not learn how far it came."""

    def opened(self: Any, *more: Any) -> Any:
        return replace(real(self, *more), mark=0)

    real = producers.Producers._open
    return [
        (producers.Producers, "_open", opened),
        (
            transactions.Transactions,
            "_check",
            lambda self, transaction, _: self._producers.find(transaction.producer_id, transaction.epoch),
        ),
    ]


def _late_commits_count() -> Sequence[Patch]:
    """A consumer that slept commits offsets of partitions that are another's by now."""
    return [(offsets, "_fenced", lambda *_: None)]


def _seeks_keep_the_grant() -> Sequence[Patch]:
    """What a consumer had in hand before its group was moved back is committed after it."""

    def grant(self: Any, partition: int, member_id: int, stamp: int) -> None:
        is_same = member_id and self.owners[partition] == member_id
        real(self, partition, member_id, self.granted_at[partition] if is_same else stamp)

    real = ownership.Ownership.grant
    return [(ownership.Ownership, "grant", grant)]


def _offsets_follow_results() -> Sequence[Patch]:
    """A processor writes its results, then its offsets, and may die between."""

    async def finish(self: Any) -> None:
        batch, self._batch = self._batch, None
        if batch is None:
            return
        try:
            async with batch.transaction:
                pass
            await self._consumer.commit()
        except (GroupFenced, OutcomeUnknown, Unavailable) as error:
            await self._pause(error)

    return [(AsyncProcessor, "_finish", finish)]


def _late_settles_count() -> Sequence[Patch]:
    """What a queue gave out before it was moved back is settled after that."""

    def check(self: Any, settle: Any, context: Any) -> Any:
        group = self._groups.find(settle.group_id)
        known = getattr(group, "topics", {}).get(settle.topic_id)
        if known is not None:
            settle.granted_at = known.granted_at[settle.partition]
        return real(self, settle, context)

    real = job_acks.JobAcks._check
    return [(job_acks.JobAcks, "_check", check)]


def _two_consumers_write_results() -> Sequence[Patch]:
    """Two consumers that have the same job in hand each write its results."""

    def check(self: Any, settle: Any, context: Any) -> Any:
        settle.require_open = False
        return real(self, settle, context)

    real = job_acks.JobAcks._check
    return [(job_acks.JobAcks, "_check", check)]


def _tombstones_go_early() -> Sequence[Patch]:
    """A tombstone goes while an older value of its key can still be read somewhere."""
    return [(planner, "Compaction", lambda young_after_ms, _: Compaction(young_after_ms, 1 << 40))]


def _files_are_named_early() -> Sequence[Patch]:
    """A leader lets all nodes read files that only it has, and loses its disk."""
    return [(archive_replicator.ArchiveReplicator, "_is_done", lambda *_: True)]


def _files_go_early() -> Sequence[Patch]:
    """A file that no entry names yet is removed."""
    return [(archive_keeper.ArchiveKeeper, "_may_be_named", lambda *_: False)]


def _limits_take_the_newest() -> Sequence[Patch]:
    """A limit of the whole log takes segments from which a compacted topic is read."""
    return [(planner, "_protected", lambda *_: set())]


CORRECTIONS: Final[Sequence[Correction]] = (
    Correction("admission", "1", "partitions", 20, _truncating_admission),
    Correction("commit-clamp", "2", "partitions", 20, _unclamped_commit),
    Correction("acks-wait-for-the-disk", "3", "power-all", 60, _acks_before_durable),
    Correction("the-leader-waits-for-its-own-disk", "3", "lone-copies", 30, _leader_counts_itself_early),
    Correction("recovered-tails-are-proved", "3", "lone-copies", 100, _recovered_tail_is_believed),
    Correction("votes-are-durable", "3", "power", 10, _votes_are_forgotten),
    Correction("stale-snapshots-are-refused", "5", "retention", 30, _stale_snapshots_are_installed),
    Correction("wiped-nodes-do-not-count", "10", "wiped", 60, _wiped_nodes_vote),
    Correction("directories-are-complete", "10", "lost-files", 60, _lost_files_make_a_new_directory),
    Correction("peers-know-what-was-confirmed", "10", "old-images", 60, _peers_remember_nothing),
    Correction("peers-know-who-was-started-last", "10", "old-images", 60, _starts_are_not_counted, first=11),
    Correction("copies-are-noticed", "10", "old-copies", 60, _copies_are_not_noticed),
    Correction("reads-take-a-round", "13", "pauses", 60, _reads_without_a_round, first=16),
    Correction("reads-wait-for-the-no-op", "13", "crashes", 40, _reads_before_the_no_op, first=16),
    Correction("sessions-wait", "13", "partitions", 30, _sessions_do_not_wait),
    Correction("repeats-are-known", "15", "crashes", 20, _repeats_are_appended),
    Correction("repeats-come-before-conditions", "15", "crashes", 80, _conditions_come_before_repeats),
    Correction("numbers-belong-to-epochs", "15", "crashes", 20, _numbers_are_of_all_epochs),
    Correction("epochs-fence", "15", "calm", 40, _old_epochs_go_on),
    Correction("grants-fence", "15", "calm", 40, _late_commits_count),
    Correction("seeks-end-grants", "15", "calm", 40, _seeks_keep_the_grant),
    Correction("offsets-belong-to-results", "15", "calm", 40, _offsets_follow_results),
    Correction("seeks-end-what-is-in-hand", "15", "calm", 80, _late_settles_count),
    Correction("one-consumer-writes-results", "15", "calm", 40, _two_consumers_write_results, first=36),
    Correction("marks-are-kept", "15", "calm", 20, _marks_are_forgotten),
    Correction("tombstones-wait", "21", "compact", 60, _tombstones_go_early, first=11),
    Correction("files-are-spread-first", "21", "compact", 60, _files_are_named_early),
    Correction("files-that-may-be-named-stay", "21", "compact", 60, _files_go_early),
    Correction("limits-leave-compacted-topics", "21", "compact", 60, _limits_take_the_newest),
)
