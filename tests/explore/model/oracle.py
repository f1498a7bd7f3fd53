"""The oracle: every record that was ever appended, and what the documentation says about it.

It does not predict the cleaner. It is shown what a consumer reads after each step, and judges the change:

    may    a record that is missing needs a reason from "When a record may disappear" in guarantees.md
    must   after SETTLE_S without a change, what has to go is no longer readable, or no longer on disk

Of a topic with Kafka transactions it is shown what a read_uncommitted consumer reads, so that it also misses
a record after the last stable offset. Every other reader must get exactly the `stable` records.

Where the public API does not show a fact, such as the end of a segment, the oracle assumes what lets the log
pass.
"""

from __future__ import annotations

from dataclasses import dataclass, field

from quorumlog.storage.format import SEGMENT_HEADER_BYTES
from tests.explore.model.disk import PLAIN, mark_of

DAY_MS = 86_400_000
SETTLE_S = 21  # the cleaner looks every second, and a redaction takes a few passes
GRACE_MS = 10_000  # work that began under earlier settings may end so much later
OVERHEAD_BYTES = 300  # at most, that the log stores for a record beside its value
ENTRY_BYTES = SEGMENT_HEADER_BYTES // 2 + 300  # the same for an entry: a segment may end after two
DERIVED_BYTES = 1024  # an entry's share of its segment's index, view and snapshot

REMOTE = "store/archive/"  # how the file names of copies in the object store begin
COMMITTED, OPEN, ABORTED, MARKER = "committed", "open", "aborted", "marker"

TOPIC_DEFAULTS = {
    "cleanup": "delete",
    "retention": 0,
    "retention_records": 0,
    "retention_bytes": 0,
    "min_compaction_lag": 0,
    "max_compaction_lag": 7 * DAY_MS,
    "delete_retention": DAY_MS,
    "local_retention": 0,
    "local_retention_bytes": 0,
}
LOG_DEFAULTS = {
    "log.retention_age": 0,
    "log.retention_bytes": 0,
    "log.reclaim_within": DAY_MS,
    "log.replay_bytes": 1 << 30,
    "log.clean_undo": 3_600_000,
}


class Settings:
    """Settings in milliseconds and bytes, and those that were replaced a moment ago."""

    def __init__(self, values):
        self.now = values
        self._replaced = []

    @property
    def recent(self):
        return [self.now, *(values for values, _ in self._replaced)]

    def change(self, changes, now_ms):
        self._replaced.append((self.now, now_ms))
        self.now = self.now | changes

    def observed(self, now_ms):
        self._replaced = [(values, at_ms) for values, at_ms in self._replaced if at_ms + GRACE_MS > now_ms]


@dataclass
class Record:
    number: int
    key: bytes | None
    size: int | None  # of the value; None: it is a tombstone
    offset: int = 0
    raft_index: int = 0
    is_kafka: bool = False  # it is in a Kafka batch
    state: str = COMMITTED  # also without a transaction
    append_ms: int = 0
    seen_ms: int = 0  # when it was last readable
    is_present: bool = True  # never a marker or an aborted record
    is_redacted: bool = False
    is_key_redacted: bool = False  # by a redaction in a compacted topic
    is_unannounced: bool = False  # it was redacted while the bucket was unreachable
    was_undone: bool = False  # a compaction took it out for a while
    undo_ms: int = 0  # a compaction took it out, in an undo window that began no earlier; 0: no undo is owed
    keys: set[str] = field(default_factory=set)  # under which a disk may hold it

    def __repr__(self):
        return f"record {self.number} (offset {self.offset}, key {self.key}, size {self.size}, {self.state})"

    @property
    def value(self):
        return None if self.size is None else (b"%d." % self.number).ljust(self.size, b"v")

    @property
    def headers(self):
        return (("mark", mark_of(self.number)),)

    @property
    def stored_bytes_max(self):
        return (self.size or 0) + OVERHEAD_BYTES


@dataclass
class Partition:
    records: list[Record] = field(default_factory=list)  # by offset
    start: int = 0
    trimmed: int = 0

    @property
    def present(self):
        return [each for each in self.records if each.is_present]

    @property
    def stable_end(self):
        """The last stable offset."""
        first_open = next((each.offset for each in self.records if each.state == OPEN), len(self.records))
        return max(first_open, self.start)

    @property
    def stable(self):
        return [each for each in self.records[: self.stable_end] if each.is_present]

    def same_key(self, record):
        """Return the older and the newer records of its key."""
        others = [each for each in self.records if record.key is not None and each.key == record.key]
        return [x for x in others if x.offset < record.offset], [
            x for x in others if x.offset > record.offset
        ]


@dataclass
class Topic:
    name: str
    number: int  # no other topic has had it
    settings: Settings
    partitions: list[Partition]
    topic_id: int = 0
    deleted_ms: int = 0
    no_undo_ms: int = 0  # when it last had nothing to undo: a window begins with its first compaction
    has_transactions: bool = False
    progress: dict = field(default_factory=dict)  # of its group and its queue: see readers.py

    @property
    def is_compacted(self):
        return self.settings.now["cleanup"] == "compact"

    @property
    def records(self):
        return [record for partition in self.partitions for record in partition.records]

    @property
    def has_open_records(self):
        return any(record.state == OPEN for record in self.records)

    @property
    def present(self):
        return {(number, each.offset) for number, p in enumerate(self.partitions) for each in p.present}

    @property
    def readable(self):
        return {(number, each.offset) for number, p in enumerate(self.partitions) for each in p.stable}

    def end_undo(self):
        for record in self.records:
            record.undo_ms = 0


class Oracle:
    """See the module. A deep copy is the oracle of a backup."""

    def __init__(self, segment_bytes):
        self.segment_bytes = segment_bytes
        self.topics = {}
        self.deleted = []
        self.settings = Settings(LOG_DEFAULTS)
        self.key_id = None  # None: no key was chosen yet
        self.transactions = {}  # the open ones: by transactional id, topic name and partition, their records
        self.rewinds = []  # when the clock was set back, and how far
        self._rewriting = None  # the last rewrite: its topics, and the keys that were in use since
        self._all = []

    @property
    def all_topics(self):
        """The current and the deleted topics, by id."""
        return {each.topic_id: each for each in (*self.deleted, *self.topics.values())}

    def announce_redactions(self):
        for record in self._all:
            record.is_unannounced = False

    # What was done

    def create(self, name, number, partitions, settings):
        parts = [Partition() for _ in range(partitions)]
        self.topics[name] = Topic(name, number, Settings(TOPIC_DEFAULTS | settings), parts)
        return self.topics[name]

    def append(self, partition, record):
        assert record.offset == len(partition.records), f"{record}: expected offset {len(partition.records)}"
        record.keys = {self.key_id or PLAIN}
        partition.records.append(record)
        self._all.append(record)

    def end_transaction(self, name, state, new_marker):
        for (topic, number), records in self.transactions.pop(name).items():
            _conclude(records, state)
            partition = self.topics[topic].partitions[number]
            self.append(partition, new_marker(offset=len(partition.records)))

    def back_up(self, *, is_offline):
        """Become the oracle of a backup. Return the numbers of the records that its files may hold."""
        records = [record for topic in self.topics.values() for record in topic.records]
        held = {x.number for x in records if x.is_present or (is_offline and x.state == ABORTED)}
        _conclude([each for each in records if each.state == OPEN], ABORTED)
        self.transactions = {}
        self.end_undo()
        return held - {each.number for each in records if each.is_redacted}

    def redact(self, topic, partition, record):
        record.is_redacted = True
        if topic.is_compacted and record.is_present:
            for each in (record, *partition.same_key(record)[0]):
                each.is_redacted = each.is_key_redacted = True
        if record.offset == partition.start - 1:  # the way to remove trimmed bytes at once
            for each in partition.records[: record.offset]:
                each.is_redacted = True
        topic.end_undo()

    def alter(self, topic, change, now_ms):
        if not change.items() <= topic.settings.now.items():  # only a real change restarts the undo window
            for record in self.undoable(topic, now_ms):
                record.undo_ms = now_ms
        topic.settings.change(change, now_ms)

    def delete(self, topic, now_ms):
        topic.deleted_ms = now_ms
        self.deleted.append(self.topics.pop(topic.name))
        for name, places in self.transactions.items():
            self.transactions[name] = {key: each for key, each in places.items() if key[0] != topic.name}

    def use_key(self, key_id, *, rewrite=False):
        self.key_id = key_id
        for record in self._all:
            record.keys.add(key_id)
        if rewrite:
            self._rewriting = {topic.number for topic in self.topics.values()}, set()
        if self._rewriting:
            self._rewriting[1].add(key_id)

    def end_undo(self):
        for topic in self.topics.values():
            topic.end_undo()

    def restored(self, log_start):
        for record in self._all:
            record.raft_index = log_start - 1

    def undoable(self, topic, now_ms):
        """Return the records that an undo has to bring back."""
        window_ms = min(each["log.clean_undo"] for each in self.settings.recent)
        return [
            record
            for partition in topic.partitions
            for record in partition.records[partition.start :]
            if record.undo_ms + window_ms > now_ms
        ]

    # What may be missing

    def observe(self, topic, number, start, end, read, node, now_ms, *, is_undone=False):
        """Judge what a consumer has read of a partition, from `start` to `end`."""
        partition, place = topic.partitions[number], f"{topic.name}/{number}"
        assert end == len(partition.records), f"{place} ends at {end}, expected {len(partition.records)}"
        assert max(partition.start, partition.trimmed) <= start <= end, f"{place} starts at {start}"
        offsets = [each.offset for each in read]
        assert offsets == sorted({*offsets} & {*range(start, end)}), f"{place}: offsets {offsets}"
        for each in read:
            record = partition.records[each.offset]
            check_content(record, each, (COMMITTED, OPEN, ABORTED))
            if record.state == ABORTED:
                continue
            assert record.is_present or is_undone, f"{place}: {record} is back"
            record.was_undone |= not record.is_present
            record.is_present, record.undo_ms, record.seen_ms = True, 0, now_ms
        gone = [record for record in partition.present if record.offset not in offsets]
        for record in gone:
            record.is_present = False
        for record in gone:
            if record.is_redacted or (
                record.offset < start and self._is_beyond_limits(topic, partition, record, node, now_ms)
            ):
                continue
            assert self._is_compactable(topic, partition, record, now_ms), (
                f"{place}: {record} is missing without a reason, {now_ms - record.append_ms} ms after its "
                f"append; start {start}, {topic.settings.recent}, {self.settings.recent}"
            )
            record.undo_ms = topic.no_undo_ms
        partition.start = start

    def observed(self, now_ms):
        """Every partition was observed."""
        for each in (self, *self.topics.values()):
            each.settings.observed(now_ms)

    def _is_beyond_limits(self, topic, partition, record, node, now_ms):
        newer = partition.records[record.offset + 1 :]
        age_ms, stable_end = now_ms - record.append_ms, partition.stable_end
        committed = [each for each in newer if each.state == COMMITTED and each.offset < stable_end]
        if record.offset < partition.trimmed or any(
            0 < limits["retention"] <= age_ms
            or 0 < limits["retention_records"] <= len(committed)
            or 0 < limits["retention_bytes"] <= sum(each.stored_bytes_max for each in newer)
            for limits in topic.settings.recent
        ):
            return True
        log_bytes = (node.log_end - record.raft_index + 2) * (ENTRY_BYTES + DERIVED_BYTES)
        log_bytes += sum(
            each.stored_bytes_max
            for each in self._all
            if each.number > record.number or each.raft_index > record.raft_index
        )
        is_aging = any(not limits["retention"] for limits in topic.settings.recent)
        return any(limits["cleanup"] == "delete" for limits in topic.settings.recent) and any(
            (is_aging and 0 < limits["log.retention_age"] <= age_ms)
            or 0 < limits["log.retention_bytes"] <= log_bytes
            for limits in self.settings.recent
        )

    def _is_compactable(self, topic, partition, record, now_ms):
        stable_end = partition.stable_end
        if record.offset >= stable_end or (record.is_kafka and record is partition.records[-1]):
            return False
        older, newer = partition.same_key(record)
        newer = [each for each in newer if each.state == COMMITTED and each.offset < stable_end]
        for limits in topic.settings.recent:
            old_ms = now_ms - limits["min_compaction_lag"]
            if limits["cleanup"] != "compact" or record.key is None or record.append_ms > old_ms:
                continue
            if any(each.append_ms <= old_ms and not each.is_redacted for each in newer):
                return True
            if record.size is None and not any(each.is_present for each in older):
                alone_ms = max([record.append_ms, *(each.seen_ms for each in older)])
                if alone_ms + limits["delete_retention"] <= now_ms:
                    return True
        return False

    # What must be gone

    def check_settled(self, since_ms, node, copies):
        """Nothing was changed from `since_ms` on, for SETTLE_S. `copies`: see disk.copies_in()."""
        for topic in self.topics.values():
            for number, partition in enumerate(topic.partitions):
                for record in partition.present:
                    why = self._why_overdue(topic, partition, record, node, since_ms, copies)
                    assert not why, f"{topic.name}/{number}: {record} is readable despite {why}"
        self.check_erased(copies)
        self._end_rewrite()
        self.check_copies(copies)
        for topic in self.deleted:
            if self.settings.now["log.reclaim_within"] <= self._age_ms(topic.deleted_ms, since_ms):
                left = {place for record in topic.records for place in copies[record.number]}
                assert not left, f"{topic.name} was deleted, and is in {left}"

    def check_erased(self, copies):
        """The log has marked all redactions and key rotations as done."""
        numbers, keys = self._rewriting or ((), ())
        for record in self._all:
            assert not (record.is_redacted and copies[record.number]), (
                f"{record} was redacted, and is in {copies[record.number]}"
            )
        for record in (x for topic in self.topics.values() if topic.number in numbers for x in topic.records):
            retired = {copy for copy in copies[record.number] if copy[0] not in keys}
            assert not retired, f"{record} was rewritten, and is in {retired}"

    def check_copies(self, copies):
        """The disk holds every readable record, and none under a key that it must not have."""
        for record in self._all:
            wrong = {(key_id, file) for key_id, file in copies[record.number] if key_id not in record.keys}
            assert not wrong, f"{record}: expected one of the keys {record.keys}, got {wrong}"
        for topic in self.topics.values():
            unseen = [each for each in topic.records if each.is_present and not copies[each.number]]
            assert not unseen, f"{topic.name}: {unseen} can be read, but the search finds no copy"

    def _age_ms(self, of_ms, now_ms):
        """Return the age that the log sees: a rewind takes some of it away."""
        for at_ms, back_ms in self.rewinds:
            of_ms = max(of_ms, min(of_ms + back_ms, at_ms))
        return now_ms - of_ms

    def _end_rewrite(self):
        if self._rewriting:
            (numbers, keys), self._rewriting = self._rewriting, None
            for topic in self.topics.values():
                for record in topic.records if topic.number in numbers else ():
                    record.keys &= keys

    def _why_overdue(self, topic, partition, record, node, since_ms, copies):
        limits, log_limits = topic.settings.now, self.settings.now
        newer = len(partition.records) - record.offset - 1
        if topic.has_transactions:  # only records count, and a batch with gaps is deleted as a whole
            batch = [each for each in partition.records if each.raft_index == record.raft_index]
            is_whole = record.is_kafka and all(each.is_present for each in batch)
            newer = sum(each.offset > record.offset for each in partition.stable) if is_whole else 0
        expiring_ms = _expires_with_ms(topic, partition, record, node, copies)
        if 0 < limits["retention"] <= self._age_ms(expiring_ms, since_ms):
            return "retention"
        if 0 < limits["retention_records"] <= newer - len(partition.records) // 100:
            return "retention_records"
        later = self._in_later_files(record, node)  # the other limits take whole segments or files
        if later is None:
            return ""
        numbers = {each.number for each in later}
        # A compaction can put them into the record's archive file while their segments still exist.
        archived = {copy for copy in copies.get(record.number, ()) if "/archive/" in copy[1]}
        apart = {number for number in numbers if archived.isdisjoint(copies.get(number, ()))}
        if 0 < limits["retention_bytes"] <= sum(x.size or 0 for x in partition.present if x.number in apart):
            return "retention_bytes"
        quiet_ms = self._age_ms(self._all[-1].append_ms, since_ms)
        if topic.is_compacted:
            is_due = quiet_ms >= max(limits["min_compaction_lag"], limits["max_compaction_lag"])
            is_due = is_due and not topic.has_open_records
            return self._why_compacted(limits, partition, record, node) if is_due else ""
        if record.raft_index < node.log_start:  # an archive file holds no other topic
            last_ms = max(x.append_ms for x in topic.records if x.number not in numbers)
            quiet_ms = self._age_ms(last_ms, since_ms)
        if 0 < log_limits["log.retention_age"] <= quiet_ms:
            return "log.retention_age"
        # An archive file stays until the log has deleted all segments that its compaction has read.
        read = {x.number for x in topic.records if any("/archive/" in c[1] for c in copies.get(x.number, ()))}
        counted = [x for x in later if not (archived and x.number in read)]
        if 0 < log_limits["log.retention_bytes"] <= sum(x.size or 0 for x in counted):
            return "log.retention_bytes"
        return ""

    def _why_compacted(self, limits, partition, record, node):
        """Return why a compaction that is due has to delete a record of a finished segment."""
        if record.key is None:
            return ""
        newer = [each for each in partition.present if each.offset > record.offset]
        compacted = [each for each in newer if self._in_later_files(each, node) is not None]
        if any(each.key == record.key for each in compacted):
            return "max_compaction_lag"
        # A tombstone can wait for two periods, and those may begin only after a jump of the clock.
        is_old = record.size is None and 2 * limits["delete_retention"] < SETTLE_S * 1000 / 2
        return "delete_retention" if is_old and (compacted or not record.is_kafka) else ""

    def _in_later_files(self, record, node):
        """Return the records that are certainly in later segments; None: its own may not be finished."""
        logged = [each for each in self._all if each.raft_index >= node.log_start]
        if record.raft_index < node.log_start:
            return logged
        # Two entries that each fill more than half a segment are in different ones, with a snapshot between.
        large = {each.raft_index for each in logged if 2 * (each.size or 0) > self.segment_bytes}
        after = sorted(index for index in large if index > record.raft_index)
        return [each for each in logged if each.raft_index >= after[1]] if len(after) > 1 else None


def _expires_with_ms(topic, partition, record, node, copies):
    """Return the append time that decides when a record expires: a remote file expires as a whole."""
    retained = partition.records[partition.start : record.offset + 1]
    objects = {copy for x in retained for copy in copies.get(x.number, ()) if copy[1].startswith(REMOTE)}
    archived = [each for each in topic.records if objects and each.raft_index < node.log_start]
    # The search does not find markers and erased records, whose times a file may also have.
    together = [x for x in archived if not x.is_present or objects.intersection(copies.get(x.number, ()))]
    return max(each.append_ms for each in (record, *together))


def _conclude(records, state):
    for record in records:
        record.state, record.is_present = state, record.is_present and state == COMMITTED


def check_stable(partition, read, reader):
    """A native or read_committed reader gets all committed records before the last stable offset."""
    for each in read:
        check_content(partition.records[each.offset], each)
    offsets = [each.offset for each in read]
    assert offsets == [each.offset for each in partition.stable], f"{reader}: {offsets} of {partition.stable}"


def check_content(record, read, states=(COMMITTED,)):
    assert record.state in states, f"{record} can be read"
    assert not record.is_redacted, f"{record} was redacted, and can be read"
    assert (read.key, read.value, read.headers) == (record.key, record.value, record.headers), (
        f"{record} has changed"
    )
