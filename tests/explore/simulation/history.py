"""The events of a run: writes, responses, applied entries and reads, each checked at once.

It keeps the log as the first node applied it: raft index -> term, chain, results; and for each
partition the values by offset. Against that stands, by the catalogue's numbers:

    I1  acknowledged: the value is in the log, at its offset; at the end every node
        serves it                                                        acknowledged, run.Audit
    I2  an entry, and an offset, have one content, on every node,
        at every time                                                    applied, read
    I3  a refused record is nowhere; nothing is read that
        was not sent                                                     refused, applied
    I4  offsets rise without gaps                                        applied, read
    I5  a read shows a prefix that is committed: exactly what the index
        it states covers; at least what its session has seen; a
        linearizable one all that was acknowledged or seen before it     read
    I6  one leader per term, whose log holds all that was committed
        before; terms and votes are not forgotten                        leads, hard_state_*
    I7  equal entries, equal results, equal state                        applied, run.Audit
    I8  a value is there once                                            applied
    I9  a node stops only for a fault of its disk, and its code
        says for what                                                    node.Node
"""

from __future__ import annotations

from bisect import bisect_right
from collections.abc import Iterable, Sequence
from dataclasses import dataclass, field
from typing import TYPE_CHECKING

from quorumlog.client.base.errors import OffsetOutOfRange
from quorumlog.client.base.metadata import BatchMetadata
from quorumlog.node.machine.result import Appended, CommandResult, Transacted
from quorumlog.proto import entry_pb2, service_pb2
from quorumlog.proto.batch import BatchColumns, decode_batch
from quorumlog.proto.delays import PREFIX
from quorumlog.proto.entry import parse_entry
from quorumlog.proto.protocol import SOUGHT
from quorumlog.storage.format import KIND_COMMANDS
from quorumlog.storage.format.frame import Frame
from quorumlog.storage.format.offset_index import BatchRow
from tests.explore.chaos.incremental_clients import GROUP as INCREMENTAL_GROUP
from tests.explore.chaos.transaction_checker import TOPICS as KAFKA_TOPICS
from tests.explore.simulation.groups import GROUPS, PROCESSORS, GroupHistory
from tests.explore.simulation.queues import DEAD, QUEUE, QueueHistory
from tests.explore.simulation.transactions import TransactionHistory
from tests.support.tokens import raft_index_of

if TYPE_CHECKING:
    from tests.explore.simulation.cluster import Cluster
    from tests.explore.simulation.node import Node

Place = tuple[int, int]  # topic id, partition

NAME = "name"  # header of a record without a value, which is known by it


class Violation(AssertionError):
    """Something that was promised does not hold."""


@dataclass(frozen=True, slots=True)
class Entry:
    """An entry as it was first applied."""

    term: int
    chain: int
    results: Sequence[CommandResult]
    committed_in: int  # the term in which it was known to be committed: its own, or a later one


@dataclass(slots=True)
class Partition:
    """The values of a partition by offset, and how far it reached at which raft index."""

    values: list[bytes] = field(default_factory=list)
    keys: list[bytes | None] = field(default_factory=list)  # of a compacted topic
    deletions: dict[int, int] = field(default_factory=dict)  # by offset of a tombstone: its append time
    newest: dict[bytes, int] = field(default_factory=dict)  # by key: offset
    redacted: dict[int, int] = field(default_factory=dict)  # by offset: raft index
    indexes: list[int] = field(default_factory=list)
    ends: list[int] = field(default_factory=list)
    start_indexes: list[int] = field(default_factory=list)
    starts: list[int] = field(default_factory=list)
    seen_end: int = 0  # acknowledged or read: no linearizable read may show less

    def end_at(self, index: int) -> int:
        number = bisect_right(self.indexes, index)
        return self.ends[number - 1] if number else 0

    def appended(self, columns: BatchColumns, time_ms: int) -> None:
        """Note keys and deletions of the records that were just appended."""
        offset = len(self.keys)
        for key, value in zip(columns.keys or [None] * len(columns), columns.values, strict=True):
            self.keys.append(key)
            if key is not None:
                self.newest[key] = offset
            if value is None:
                self.deletions[offset] = time_ms
            offset += 1

    def may_be_gone(self, offset: int) -> bool:
        """May compaction have taken a record out: has its key a later one, or was it deleted?"""
        if offset in self.redacted:
            return True
        key = self.keys[offset] if offset < len(self.keys) else None
        return key is not None and (self.newest[key] > offset or offset in self.deletions)

    def start_at(self, index: int) -> int:
        """Return the first offset that can be read once that entry is applied."""
        number = bisect_right(self.start_indexes, index)
        return self.starts[number - 1] if number else 0


def names_of(columns: BatchColumns) -> list[bytes]:
    """Return what the records of a batch are known by."""
    return [
        bytes(value) if value is not None else columns.headers[position][0][1]
        for position, value in enumerate(columns.values)
    ]


class History:
    """See the module."""

    def __init__(self, cluster: Cluster) -> None:
        self._cluster = cluster
        self._key_id: int | None = None
        self.entries: dict[int, Entry] = {}
        self.last_index = 0
        self.partitions: dict[Place, Partition] = {}
        self.topics: dict[str, int] = {}
        self.sent: set[bytes] = set()
        self.in_log: set[bytes] = set()
        self.refused_values: set[bytes] = set()
        self.acknowledged_count = 0
        self.read_count = 0
        self.moves = 0  # of the log's start
        self.trims = 0  # moves of the starts of topics by their own limits
        self.kept_records = 0  # by the limit of every topic that has one
        self.keys = 0  # that producers draw from, for compacted topics
        self.compacted: dict[int, int] = {}  # by topic id: delete_retention_ms
        self.compactions = 0
        self.restarts = 0  # of readers that may have missed a deletion
        self.unknown_count = 0
        self.leaders: dict[int, str] = {}
        self.transactions = TransactionHistory(self.fail)
        self.groups = {name: GroupHistory(name, self.fail) for name in GROUPS}
        self.queue = QueueHistory(QUEUE, self.fail)
        self.groups[QUEUE] = self.queue
        self._group_names: dict[int, str] = {}
        self._hard_states: dict[bytes, tuple[int, str | None]] = {}
        self._time_ms = 0

    @property
    def censored(self) -> bool:
        """Was anything redacted?"""
        return any(partition.redacted for partition in self.partitions.values())

    def fail(self, problem: str) -> None:
        self._cluster.fail(problem)
        raise Violation(problem)

    # What nodes do

    def applied(self, node: Node, frame: Frame, results: Sequence[CommandResult], time_ms: int) -> None:
        """A node applied an entry."""
        known = self.entries.get(frame.index)
        if known is None:
            self._first_applied(node, frame, results, time_ms)
        elif (known.term, known.chain) != (frame.term, frame.chain):
            self.fail(
                f"{node.name} applied another entry {frame.index}: term {frame.term}, "
                f"known is that of {known.term}"
            )
        elif known.results != results:
            self.fail(
                f"{node.name}: results of entry {frame.index} differ: {results}, known are {known.results}"
            )

    def _first_applied(
        self, node: Node, frame: Frame, results: Sequence[CommandResult], time_ms: int
    ) -> None:
        if frame.index != self.last_index + 1:
            self.fail(
                f"{node.name} applied entry {frame.index}, but no node has applied {self.last_index + 1}"
            )
        if time_ms < self._time_ms and not parse_entry(frame.payload())[0].rewinds:
            self.fail(f"time falls at entry {frame.index}: {time_ms} after {self._time_ms}")
        self._time_ms = time_ms
        self.last_index = frame.index
        self.entries[frame.index] = Entry(frame.term, frame.chain, results, node.consensus.term)
        self._cluster.events.note(f"{frame.index} {frame.term} {frame.chain}")
        if self._cluster.is_traced:
            self._cluster.tell(f"{node.name}: first to apply {frame.index} of term {frame.term}: {results}")
        if frame.kind == KIND_COMMANDS:
            self._take_commands(frame, results)

    def _take_commands(self, frame: Frame, results: Sequence[CommandResult]) -> None:
        payload = frame.payload()
        header, position = parse_entry(payload)
        for command, result in zip(header.commands, results, strict=True):
            appended: list[tuple[bytes, int]] = []
            settles: list[entry_pb2.Settle] = []
            copied: list[bytes] = []
            commits: list[entry_pb2.CommitOffsets] = []
            for number, operation in enumerate(command.operations):
                kind = operation.WhichOneof("operation")
                if kind == "append":
                    size = operation.append.batch.body_size
                    if isinstance(result, tuple):
                        self._check_key(operation.append, result[number], frame.index)
                    if isinstance(result, tuple) and not self._is_kafka(operation.append.topic_id):
                        body = self._decrypt(operation.append, bytes(payload[position : position + size]))
                        if self._is_copied(operation.append.topic_id):
                            copied += self._take_copies(operation.append, body, result[number])
                        else:
                            appended += self._take_append(operation.append, body, result[number], frame.index)
                    position += size
                elif kind == "move_log_start" and isinstance(result, tuple):
                    self.moves += 1
                    self._check_compacted(operation.move_log_start.topics, frame.index)
                    self._take_starts(operation.move_log_start.topics, frame.index)
                elif kind == "move_starts" and isinstance(result, tuple):
                    self.trims += 1
                    self._take_starts(operation.move_starts.topics, frame.index, self.kept_records)
                elif kind == "use_key" and isinstance(result, tuple):
                    self._key_id = operation.use_key.key_id
                elif kind == "archive_topic" and isinstance(result, tuple):
                    self.compactions += 1
                    self._check_tombstones(operation.archive_topic, frame.index)
                elif kind == "redact" and not operation.redact.done and isinstance(result, tuple):
                    partition = self.partitions[operation.redact.topic_id, operation.redact.partition]
                    for offset in operation.redact.offsets:
                        partition.redacted.setdefault(offset, frame.index)
                elif kind == "transaction" and isinstance(result, tuple):
                    self.transactions.applied(operation.transaction, result[number], frame.index)
                elif kind == "commit_offsets" and isinstance(result, tuple):
                    topics = operation.commit_offsets.topics
                    if not any(text.startswith(SOUGHT) for each in topics for text in each.metadata):
                        commits.append(operation.commit_offsets)  # else it is a part of the seek that follows
                elif kind == "settle" and isinstance(result, tuple):
                    settles.append(operation.settle)
                elif kind == "seek_group" and isinstance(result, tuple):
                    group = self.groups[self._group_names[operation.seek_group.group_id]]
                    group.sought(operation.seek_group, self._topic_names(), frame.index)
                elif kind == "create_group" and isinstance(result, tuple):
                    self._group_names[result[number].group_id] = operation.create_group.name
                elif kind == "create_topic" and isinstance(result, tuple):
                    self.topics[operation.create_topic.name] = frame.index
                    if operation.create_topic.settings.cleanup == entry_pb2.CLEANUP_COMPACT:
                        self.compacted[frame.index] = operation.create_topic.settings.delete_retention_ms
            self.transactions.appended(appended, frame.index)
            for value, _ in appended:
                if value.startswith(b"="):
                    if not commits:
                        self.fail(f"entry {frame.index}: the result {value!r} comes without its offset")
                    self.groups[PROCESSORS].result(value, frame.index)
            if copied and not settles:
                self.queue.delayed(copied)
            is_repeat = isinstance(result, tuple) and any(
                isinstance(each, Transacted) and each.duplicate for each in result
            )
            for settle in () if is_repeat else settles:
                values = self.partitions[settle.topic_id, settle.partition].values
                start = self._start_of(settle.topic_id, settle.partition)
                self.queue.settled(settle, values, start, copied, frame.index)
            for commit in commits:
                if self._group_names[commit.group_id] == INCREMENTAL_GROUP:  # its members check it
                    continue
                group = self.groups[self._group_names[commit.group_id]]
                group.committed(commit, self._topic_names(), self._start_of, frame.index)

    def _decrypt(self, append: entry_pb2.Append, body: bytes) -> bytes:
        """Return the plain body of an accepted append, and change its header to match."""
        row, body = self._cluster.keyring.decrypt(BatchRow.of(append.batch, 0, 0, 0, 0), body)
        append.batch.CopyFrom(row.header())
        return body

    def _check_key(self, append: entry_pb2.Append, result: object, index: int) -> None:
        assert isinstance(result, Appended)
        if not result.duplicate and self._key_id not in (None, append.batch.key_id):
            self.fail(f"entry {index}: a batch has another key than the current one")

    def _is_kafka(self, topic_id: int) -> bool:
        """Say whether a topic has Kafka transactions, whose records kafka.py checks."""
        return self._topic_names().get(topic_id) in KAFKA_TOPICS

    def _is_copied(self, topic_id: int) -> bool:
        """Say whether the cluster itself writes to a topic: dead letters, and jobs that wait."""
        name = self._topic_names().get(topic_id, "")
        return name == DEAD or name.startswith(PREFIX)

    def _take_copies(self, append: entry_pb2.Append, body: bytes, result: object) -> list[bytes]:
        assert isinstance(result, Appended)
        if result.duplicate:
            return []
        partition = self.partitions.setdefault((append.topic_id, append.partition), Partition())
        values = [bytes(value or b"") for value in decode_batch(append.batch, body).values]
        partition.values += values
        return values

    def _topic_names(self) -> dict[int, str]:
        return {topic_id: name for name, topic_id in self.topics.items()}

    def _start_of(self, topic_id: int, number: int) -> int:
        """Return the first offset of a partition that can be read now."""
        partition = self.partitions.get((topic_id, number))
        return partition.start_at(self.last_index) if partition is not None else 0

    def _check_compacted(self, topics: Iterable[entry_pb2.TopicStart], index: int) -> None:
        """A limit of the whole log takes nothing from a compacted topic."""
        for topic in topics:
            for number, start in enumerate(topic.start_offsets):
                if topic.topic_id in self.compacted and start > self._start_of(topic.topic_id, number):
                    self.fail(
                        f"entry {index}: the log's limit moves the start of a compacted topic to {start}"
                    )

    def _check_tombstones(self, change: entry_pb2.ArchiveTopic, index: int) -> None:
        """A tombstone stays for delete_retention. The last removed one of a partition is the youngest."""
        for number, end in enumerate(change.deletes_gone):
            if end and change.topic_id in self.compacted:
                age_ms = self._time_ms - self.partitions[change.topic_id, number].deletions[end - 1]
                if age_ms < self.compacted[change.topic_id]:
                    self.fail(f"entry {index}: the tombstone at {end - 1} is removed after {age_ms} ms")

    def _take_starts(self, topics: Iterable[entry_pb2.TopicStart], index: int, kept: int = 0) -> None:
        """`kept`: so many of the newest records must stay."""
        for topic in topics:
            if self._is_kafka(topic.topic_id) or self._topic_names().get(topic.topic_id, "").startswith(
                PREFIX
            ):
                continue
            for number, start in enumerate(topic.start_offsets):
                partition = self.partitions.setdefault((topic.topic_id, number), Partition())
                if start > max(0, len(partition.values) - kept):
                    self.fail(f"entry {index}: records from {start} on stay of {len(partition.values)}")
                for value in partition.values[partition.start_at(index) : start]:
                    self._cluster.true_time.deleted(value)
                partition.starts.append(max(start, partition.start_at(index)))
                partition.start_indexes.append(index)

    def _take_append(
        self, append: entry_pb2.Append, body: bytes, result: object, index: int
    ) -> list[tuple[bytes, int]]:
        """Return the values that this has appended, with their offsets."""
        assert isinstance(result, Appended)
        if result.duplicate:
            return []
        partition = self.partitions.setdefault((append.topic_id, append.partition), Partition())
        if result.base_offset != len(partition.values):
            self.fail(f"entry {index}: offset {result.base_offset} after {len(partition.values)} records")
        appended: list[tuple[bytes, int]] = []
        columns = decode_batch(append.batch, body)
        for value in names_of(columns):
            if value not in self.sent:
                self.fail(f"entry {index}: {value[:40]!r} was never sent")
            if value in self.in_log:
                self.fail(f"entry {index}: {value[:40]!r} is there twice")
            if value in self.refused_values:
                self.fail(f"entry {index}: {value[:40]!r} was refused for good")
            self.in_log.add(value)
            partition.values.append(value)
            appended.append((value, len(partition.values) - 1))
        partition.appended(columns, self._time_ms)
        partition.indexes.append(index)
        partition.ends.append(len(partition.values))
        return appended

    def leads(self, node: Node, term: int) -> None:
        """A node became leader."""
        known = self.leaders.setdefault(term, node.name)
        if known != node.name:
            self.fail(f"two leaders in term {term}: {known} and {node.name}")
        index = self.last_index
        # A vote may arrive so late that another node has led since: that one's commits are not to be there.
        while index and self.entries[index].committed_in >= term:
            index -= 1
        journal = node.consensus.replica.raft_log
        if index > journal.last_index:
            self.fail(f"{node.name} leads term {term} and lacks the committed entry {index}")
        is_kept = index >= max(1, journal.first_index) and not node.is_damaged
        if is_kept and journal.frame_at(index).chain != self.entries[index].chain:
            self.fail(f"{node.name} leads term {term} with another log up to the committed entry {index}")

    def hard_state_loaded(self, node: Node, term: int, vote: str | None) -> None:
        """A node has read its term and vote."""
        known = self._hard_states.get(node.directory_id, (0, None))
        if term < known[0] or (term == known[0] and known[1] is not None and vote != known[1]):
            self.fail(f"{node.name} remembers term {term} and vote {vote}, it had saved {known}")

    def hard_state_put_back(self, node: Node) -> None:
        """An older state of a node's directory was put in its place."""
        self._hard_states.pop(node.directory_id, None)

    def hard_state_saved(self, node: Node, term: int, vote: str | None) -> None:
        self._hard_states[node.directory_id] = (term, vote)

    # What clients see

    def sends(self, value: bytes) -> None:
        self.sent.add(value)
        self._cluster.true_time.sends(value)

    def acknowledged(self, values: Sequence[bytes], result: BatchMetadata) -> None:
        """A batch's records were acknowledged."""
        self.acknowledged_count += len(values)
        partition = self.partitions[self.topics[result.topic], result.partition]
        found = partition.values[result.offset : result.offset + len(values)]
        if found != values:
            self.fail(f"acknowledged at {result.offset}: {_short(values)}, in the log are {_short(found)}")
        partition.seen_end = max(partition.seen_end, result.offset + len(values))

    def appended_at(self, topic: str, number: int, offset: int, value: bytes) -> None:
        """A client was told that a record is at this place."""
        self.acknowledged_count += 1
        partition = self.partitions[self.topics[topic], number]
        if partition.values[offset : offset + 1] != [value]:
            self.fail(f"{value!r} is said to be at {offset} of {topic}/{number}, and is not")
        partition.seen_end = max(partition.seen_end, offset + 1)

    def refused(self, values: Sequence[bytes]) -> None:
        """The client was told that these records are surely not appended."""
        for value in values:
            if value in self.in_log:
                self.fail(f"{value[:40]!r} was refused for good, and is in the log")
            self.refused_values.add(value)

    def floor(self, topic: str, partition: int) -> int:
        """Return what a linearizable read that begins now must show at least."""
        found = self.partitions.get((self.topics[topic], partition))
        return found.seen_end if found is not None else 0

    def read(
        self,
        who: str,
        topic: str,
        number: int,
        offset: int,
        response: service_pb2.FetchResponse,
        *,
        min_index: int = 0,
        floor: int = 0,
    ) -> None:
        """An answer to a fetch from `offset` on. `min_index` and `floor`: it must cover as much."""
        self.read_count += 1
        applied = raft_index_of(response.token)
        partition = self.partitions.setdefault((self.topics[topic], number), Partition())
        end = partition.end_at(applied)
        if applied > self.last_index or response.high_watermark != end:
            self.fail(
                f"{who}: the end is {response.high_watermark} at index {applied}; "
                f"it is {end}, and {self.last_index} is committed"
            )
        if response.start_offset != partition.start_at(applied):
            self.fail(
                f"{who}: the log starts at {response.start_offset} at index {applied}; "
                f"agreed is {partition.start_at(applied)}"
            )
        if applied < min_index:
            self.fail(f"{who}: a session at index {min_index} was answered at {applied}")
        if response.high_watermark < floor:
            self.fail(
                f"{who}: a linearizable read ends at {response.high_watermark}; {floor} was known before"
            )
        partition.seen_end = max(partition.seen_end, response.high_watermark)
        for batch in response.batches:
            columns = decode_batch(batch.header, batch.body)
            values = names_of(columns)
            offsets = [batch.base_offset + delta for delta in columns.offset_deltas]
            hidden = [each for each in offsets if partition.redacted.get(each, applied + 1) <= applied]
            if hidden:
                self.fail(f"{who}: {hidden} were redacted before index {applied}")
            known = [partition.values[each] for each in offsets if each < len(partition.values)]
            if values != known:
                self.fail(
                    f"{who}: read at {batch.base_offset}: {_short(values)}, in the log are {_short(known)}"
                )
            self._check_gaps(who, partition, offset, {*offsets}, batch.base_offset + batch.header.span)
            offset = max(offset, batch.base_offset + batch.header.span)
        if response.next_offset:
            self._check_gaps(who, partition, offset, set(), response.next_offset)
            offset = max(offset, response.next_offset)
        if offset > end and response.batches:
            self.fail(f"{who}: read up to {offset}, the end is {end}")

    def table_read(self, who: str, topic: str, number: int, table: dict[bytes, bytes], end: int) -> None:
        """A reader has the newest value of each key, up to an offset."""
        partition = self.partitions[self.topics[topic], number]
        newest = {key: offset for offset, key in enumerate(partition.keys[:end]) if key is not None}
        # A value that was redacted may have been read before.
        certain = {key: offset for key, offset in newest.items() if offset not in partition.redacted}
        table = {key: value for key, value in table.items() if key in certain}
        expected = {
            key: partition.values[offset]
            for key, offset in certain.items()
            if offset not in partition.deletions
        }
        if table != expected:
            wrong = [key for key in {**table, **expected} if table.get(key) != expected.get(key)]
            self.fail(f"{who}: at {end} the values of {wrong} are wrong: a deletion or a value was missed")

    def _check_gaps(self, who: str, partition: Partition, start: int, there: set[int], end: int) -> None:
        """Only compaction takes records out, and only those that may go."""
        for offset in range(start, end):
            if offset not in there and not (self.keys and partition.may_be_gone(offset)):
                self.fail(f"{who}: offset {offset} was next, it is not there")

    def end_told(
        self,
        who: str,
        topic: str,
        number: int,
        response: service_pb2.ListOffsetsResponse,
        *,
        min_index: int,
        floor: int,
    ) -> None:
        """An answer to a question for the end of a partition. `min_index` and `floor`: as in `read`."""
        self.read_count += 1
        applied = raft_index_of(response.token)
        partition = self.partitions.setdefault((self.topics[topic], number), Partition())
        (told,) = (answer.offset for answer in response.answers)
        if applied > self.last_index or told != partition.end_at(applied):
            self.fail(f"{who}: the end is said to be {told} at index {applied}")
        if applied < min_index:
            self.fail(f"{who}: a session at index {min_index} was told the end at {applied}")
        if told < floor:
            self.fail(f"{who}: a linearizable question ends at {told}; {floor} was known before")
        partition.seen_end = max(partition.seen_end, told)

    def out_of_range(self, who: str, topic: str, number: int, offset: int, error: OffsetOutOfRange) -> None:
        """A fetch was refused: the node has dropped that offset, or does not have it yet."""
        partition = self.partitions.setdefault((self.topics[topic], number), Partition())
        if error.earliest <= offset <= error.latest:
            self.fail(f"{who}: offset {offset} is refused, {error.earliest} to {error.latest} are there")
        if error.earliest > partition.start_at(self.last_index):
            self.fail(f"{who}: {error.earliest} is said to be the first offset, it is not agreed upon")
        if error.latest > len(partition.values):
            self.fail(f"{who}: the end is said to be {error.latest}, it is {len(partition.values)}")


def _short(values: Sequence[bytes | None]) -> list[bytes]:
    return [(value or b"")[:24] for value in values[:4]]
