"""The client's errors, grouped by what the caller can do about them.

    QuorumlogError
      Unavailable          the same request may succeed later
        ConnectionFailed, NoLeader, NotLeader, Busy, NoSpace, Dropped, SlowReader, ShuttingDown,
        KeyMissing, NotCaughtUp, NotConfirmed, Timeout
      OutcomeUnknown       a write may or may not have been applied
        DeliveryTimeout
      InvalidRequest       the request cannot succeed unless it is changed
        WrongType, UnknownOption, Unsupported, UnknownNode, WrongCluster, UnknownGroup,
        UnknownTopic (TopicReplaced), UnknownPartition, TopicExists, InvalidName,
        RecordTooLarge, TransactionTooLarge, ResultTooLarge, InvalidBatch (UnreadableBatch)
      ProducerError        the cluster rejects the producer's id, epoch or sequence number
        ProducerFenced, UnknownProducer, OutOfSequence
      ClientClosed         the object can no longer be used
        ForkedClient, WrongEventLoop
      OffsetOutOfRange     an offset is outside the readable records; a read by offset says why
        RecordTrimmed, RecordLost, RecordNotYetReadable
      DirectoryRefused     a directory cannot be opened as an embedded log
        DirectoryLocked

The other errors derive directly from QuorumlogError:

    writing          GuardFailed, AlreadyDone, DeliveryFailed, EncodingFailed, BufferTimeout
    reading          NoRecord, DeletesMissed, DataDamaged, DeserializationFailed
    groups           GroupFenced, GroupNotEmpty, JobLost, UncommittedRecords, UnknownMember
    access           PermissionDenied, Unauthenticated
    administration   MembershipRefused, TransferFailed
    environment      LogFailed, MissingExtra
"""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from copy import copy
from dataclasses import dataclass
from typing import TYPE_CHECKING, ClassVar

from quorumlog.client.base.unknown_offset import UNKNOWN_OFFSET
from quorumlog.proto.delays import without_hidden_names

if TYPE_CHECKING:
    from quorumlog.client.base.records import Record
    from quorumlog.proto.token import Token


def records(count: int) -> str:
    """Return "1 record" or "2 records"."""
    return "1 record" if count == 1 else f"{count} records"


def records_were(count: int) -> str:
    """Return "1 record was" or "2 records were"."""
    return f"{records(count)} {'was' if count == 1 else 'were'}"


@dataclass(frozen=True, slots=True)
class Attempt:
    """An address that the client tried, and why the attempt failed."""

    address: str
    cause: str

    def __str__(self) -> str:
        return f"{self.address}: {self.cause}"


class QuorumlogError(Exception):
    """The base class of all client errors.

    `code`: the error's reason code on the wire.
    `retriable`: whether the same request may succeed later. The client has already retried within its
    timeouts.
    `outcome_unknown`: whether a write may have been applied despite the error. It can be true for any class,
    as when a retry is rejected after an attempt that got no response.
    `hint`, `attempts`: a suggested next step, and the Attempt at each address.
    """

    __slots__ = ("_hidden_cause",)  # not in __dict__, so that pickling and copying omit it

    code: ClassVar[str] = "ERROR"
    retriable: ClassVar[bool] = False
    shows_cause: ClassVar[bool] = False  # True if the cause may be the caller's code, so tracebacks show it
    outcome_unknown: bool = False
    default_hint: ClassVar[str] = ""

    def __init__(
        self,
        message: str,
        *,
        attempts: Sequence[Attempt] = (),
        metadata: Mapping[str, str] | None = None,
        hint: str = "",
    ) -> None:
        self.message = without_hidden_names(message)
        super().__init__(self.message)
        self.attempts = tuple(attempts)
        self.metadata = dict(metadata or {})
        self.hint = without_hidden_names(
            hint or self.default_hint.replace("NAME", self.metadata.get("topic", "NAME"))
        )
        self.answered = False  # True if a node reported the error, False if the client detected it
        self.unsent = False  # True if the link knows that the last attempt's request never left this process
        self.refused = False  # True if a node reported that it did not apply the last attempt
        self.silent = False  # True if the link gave up on a node that did not respond
        self.busy = False  # True if the attempt timed out, although its node responded to others
        self.repeated = False  # True: an earlier attempt of the same request may have been applied
        self._hidden_cause: BaseException | None = None

    @property
    def cause(self) -> BaseException | None:
        """The underlying exception, such as a gRPC error, or None."""
        return self.__cause__ or self._hidden_cause

    def hide_cause(self) -> None:
        """Hide the chained exception from tracebacks, unless it may point to application code or a bug."""
        if not (self.shows_cause or type(self) is QuorumlogError):  # a plain QuorumlogError indicates a bug
            self._hidden_cause, self.__cause__ = self.cause, None
        self.__suppress_context__ = self.__cause__ is not None

    def __str__(self) -> str:
        if not self.attempts or (self.answered and len(self.attempts) == 1):
            return self.message
        tried = "; ".join(str(attempt) for attempt in self.attempts)
        return f"{self.message} (tried {tried})"

    def _offset(self, name: str) -> int:
        return int(self.metadata[name]) if name in self.metadata else UNKNOWN_OFFSET


class Unavailable(QuorumlogError):
    """No node can serve the request now. It may succeed later."""

    code = "UNAVAILABLE"
    retriable = True
    default_hint = "see `quorumlog cluster status`"


class ConnectionFailed(Unavailable):
    """No node responded. `attempts` has the failure of each address."""

    code = "CONNECTION_FAILED"
    default_hint = "check the addresses, and that the nodes are running"


class NoLeader(Unavailable):
    """The cluster is electing a leader, or has no majority."""

    code = "NO_LEADER"
    default_hint = (
        "a majority of the nodes must be running and able to reach each other: see `quorumlog cluster status`"
    )


class NotLeader(Unavailable):
    """The node is not the leader. The client normally follows this redirect itself."""

    code = "NOT_LEADER"

    @property
    def leader_id(self) -> str:
        """The leader's node id, or an empty string."""
        return self.metadata.get("leader_id", "")

    @property
    def leader_address(self) -> str:
        """The leader's advertised address, or an empty string."""
        return self.metadata.get("leader_address", "")


class Busy(Unavailable):
    """The node is overloaded: its proposal queue is full, or it has too many requests in flight."""

    code = "BUSY"


class NoSpace(Unavailable):
    """The node's disk is full."""

    code = "NO_SPACE"
    default_hint = "free disk space on the nodes: see the alarms in `quorumlog cluster status`"


class Dropped(Unavailable):
    """A new leader overwrote the write's log entry, so the write was not applied."""

    code = "DROPPED"


class SlowReader(Unavailable):
    """The node closed a stream whose responses were not being read. A consumer resumes by itself."""

    code = "SLOW_READER"


class ShuttingDown(Unavailable):
    """The node is stopping."""

    code = "SHUTTING_DOWN"


class NotCaughtUp(Unavailable):
    """The replica lags too far behind to serve the read, for example to show this client's own writes."""

    code = "NOT_CAUGHT_UP"


class KeyMissing(Unavailable):
    """The node lacks an encryption key that the request needs."""

    code = "KEY_MISSING"
    default_hint = "add the key to the nodes' encryption.key_file: see `quorumlog key ls`"


class NotConfirmed(Unavailable):
    """A linearizable read timed out because no majority confirmed the leader."""

    code = "NOT_CONFIRMED"
    default_hint = (
        "a majority of the nodes must be running and able to reach each other: see `quorumlog cluster status`"
    )


class Timeout(Unavailable):
    """No node responded in time. A write that may have been applied raises OutcomeUnknown instead."""

    code = "TIMEOUT"
    default_hint = "check which nodes are reachable with `quorumlog cluster status`"


class OutcomeUnknown(QuorumlogError):
    """A write may or may not have been applied."""

    code = "OUTCOME_UNKNOWN"
    retriable = True
    outcome_unknown = True
    default_hint = "check whether the write was applied before you retry it"


class DeliveryTimeout(OutcomeUnknown):
    """Records were not acknowledged in time. If `outcome_unknown` is False, they were not appended."""

    code = "DELIVERY_TIMEOUT"
    retriable = False

    def __init__(
        self, message: str, *, attempts: Sequence[Attempt] = (), outcome_unknown: bool = True
    ) -> None:
        hint = (
            "check whether the write was applied before you retry it"
            if outcome_unknown
            else Unavailable.default_hint
        )
        super().__init__(message, attempts=attempts, hint=hint)
        self.outcome_unknown = outcome_unknown


class InvalidRequest(QuorumlogError):
    """The request is invalid, so retrying it cannot succeed."""

    code = "BAD_REQUEST"


class WrongType(InvalidRequest, TypeError):
    """An argument has the wrong type. This is also a TypeError."""

    code = "WRONG_TYPE"


class UnknownTopic(InvalidRequest):
    """The topic does not exist. The message suggests a similar name, if there is one."""

    code = "UNKNOWN_TOPIC"
    default_hint = "create it: client.create_topic('NAME')"


class TopicReplaced(UnknownTopic):
    """The topic was deleted and recreated, so its offsets have restarted.

    A consumer that continues after this error reads the new topic from its `start`.
    """

    code = "TOPIC_REPLACED"

    def __init__(
        self,
        message: str,
        *,
        attempts: Sequence[Attempt] = (),
        metadata: Mapping[str, str] | None = None,
        hint: str = "",
    ) -> None:
        default = "offsets of the old topic do not apply; a consumer that continues reads from its `start`"
        super().__init__(message, attempts=attempts, metadata=metadata, hint=hint or default)


class UnknownPartition(InvalidRequest):
    """The topic has no partition with that number."""

    code = "UNKNOWN_PARTITION"


class TopicExists(InvalidRequest):
    """A topic with that name already exists."""

    code = "TOPIC_EXISTS"


class InvalidName(InvalidRequest):
    """A topic name must have 1 to 249 characters from A-Z a-z 0-9 . _ - and must not be '.' or '..'."""

    code = "BAD_NAME"


class RecordTooLarge(InvalidRequest):
    """A record or batch exceeds the size limit."""

    code = "BATCH_TOO_LARGE"


class TransactionTooLarge(InvalidRequest):
    """A transaction exceeds the limits of one log entry: 12 MiB, or 4,096 partitions and conditions."""

    code = "TRANSACTION_TOO_LARGE"
    default_hint = "split the transaction into smaller ones, each of which commits separately"


class ResultTooLarge(InvalidRequest):
    """A key has more records than read_key() returns at once. Read them in pages, or with a consumer."""

    code = "RESULT_TOO_LARGE"


class InvalidBatch(InvalidRequest):
    """A batch is malformed or fails its checksum."""

    code = "BAD_BATCH"


class UnreadableBatch(InvalidBatch):
    """A stored batch cannot be decoded: it is malformed, or this client does not support its encoding.

    The batch spans the offsets from `offset` up to, but excluding, `next_offset`. `raw` is its stored body,
    and `header` describes the encoding. The consumer's position is still at the batch; the next read skips
    it. After read() and read_many(), which receive no batches, `raw` is empty and `header` is None.
    """

    code = "UNREADABLE_BATCH"
    default_hint = "continue reading to skip the batch; its bytes are in the error's `raw` attribute"

    def __init__(
        self, place: str, offset: int, next_offset: int, raw: bytes, header: object, cause: Exception
    ) -> None:
        last = next_offset - 1
        records = f"record {offset}" if offset == last else f"records {offset} to {last}"
        topic, _, partition = place.rpartition("/")
        advice = f"if the batch is malformed, erase it with `quorumlog redact {topic} {partition} {offset}`"
        super().__init__(f"{place}: {records} cannot be decoded: {cause}; {advice}")
        self.place = place  # topic/partition
        self.offset = offset
        self.next_offset = next_offset
        self.raw = raw
        self.header = header
        self.__cause__ = cause

    def __reduce__(self) -> tuple[type[UnreadableBatch], tuple[object, ...]]:
        parts = (self.place, self.offset, self.next_offset, self.raw, self.header, self.__cause__)
        return UnreadableBatch, parts


class UnknownOption(InvalidRequest):
    """An option or argument does not exist, or has an invalid value."""

    code = "UNKNOWN_OPTION"


class Unsupported(InvalidRequest):
    """The server does not support the request: it runs another version, or is not a quorumlog node."""

    code = "UNSUPPORTED"
    default_hint = "check that the address is a quorumlog client port and that versions match"


class UnknownNode(InvalidRequest):
    """No member of the cluster has that node id."""

    code = "UNKNOWN_NODE"
    default_hint = "list the members with `quorumlog cluster members`"


class WrongCluster(InvalidRequest):
    """A node or a stored offset belongs to a different cluster than the one this client expects."""

    code = "WRONG_CLUSTER"
    default_hint = (
        "use the addresses of one cluster; `quorumlog cluster status` shows which cluster a node belongs to"
    )


class OffsetsMissing(InvalidRequest):
    """The group has committed offsets in the cluster, but the database of its offset store has none."""

    code = "OFFSETS_MISSING"
    default_hint = (
        'create the offset store with if_missing="rebuild" to read from the start, or with '
        'if_missing="adopt" if the database already has the results of the earlier records'
    )


class MembershipRefused(QuorumlogError):
    """The membership change is not allowed, or not at the moment, and was not made. The message says why."""

    code = "MEMBERSHIP_REFUSED"
    default_hint = "check which members are reachable with `quorumlog cluster members`"


class TransferFailed(QuorumlogError):
    """Leadership did not move to the requested node. The message says how far the transfer got."""

    code = "TRANSFER_FAILED"
    default_hint = "check the leader and the replication lag with `quorumlog cluster members`"


class GuardFailed(QuorumlogError):
    """A condition (guard) of the write does not hold, so nothing was written. Read again before retrying.

    For a condition on a partition, `expected` is the offset that you passed, and `actual` is its end offset.
    """

    code = "GUARD_FAILED"
    default_hint = "read the records that were appended since your last read, then retry the write"

    @property
    def expected(self) -> int:
        """The end offset that the conditional write expected, or else an UnknownOffset."""
        return self._offset("expected")

    @property
    def actual(self) -> int:
        """The partition's end offset, or else an UnknownOffset."""
        return self._offset("actual")


class AlreadyDone(QuorumlogError):
    """The outbox has passed this mark, or the queue job is already completed, so nothing was written.

    An outbox knows only its highest mark. A row that arrives after one with a higher mark gets this error
    even though it was never stored.
    """

    code = "ALREADY_DONE"

    @property
    def mark(self) -> int:
        """The position of the last source row that the outbox has committed."""
        return int(self.metadata.get("mark", 0))


class GroupFenced(QuorumlogError):
    """The partition was reassigned to another consumer, which will process its uncommitted records."""

    code = "FENCED_MEMBER"
    default_hint = "find the cause with `quorumlog group explain`"


class UncommittedRecords(QuorumlogError):
    """A loop was left early, or a last batch was not committed, so its records may or may not be processed.

    Call commit() if they are. Otherwise call the consumer's redeliver() or the processor's drop(). If you
    catch this error and read on, the records are redelivered.
    """

    code = "UNCOMMITTED_RECORDS"


class JobLost(QuorumlogError):
    """The queue job was cancelled, deleted or taken from this worker, which should stop working on it."""

    code = "JOB_LOST"


class UnknownGroup(InvalidRequest):
    """The consumer group does not exist."""

    code = "UNKNOWN_GROUP"
    default_hint = "list the groups with `quorumlog group ls`"


class GroupNotEmpty(QuorumlogError):
    """The group was not deleted because it still has members."""

    code = "GROUP_NOT_EMPTY"
    default_hint = "stop the group's consumers first; `quorumlog group describe` lists them"


class UnknownMember(QuorumlogError):
    """The consumer is no longer a member of its group. The client rejoins automatically."""

    code = "UNKNOWN_MEMBER"
    retriable = True


class PermissionDenied(QuorumlogError):
    """No grant allows this client to make the request, so it was not executed."""

    code = "PERMISSION_DENIED"
    default_hint = "ask the cluster's administrator to grant access to your user or certificate name"


class Unauthenticated(QuorumlogError):
    """The certificate has expired or names no client of this cluster, or the password or token is wrong."""

    code = "UNAUTHENTICATED"
    default_hint = "use a valid certificate (`quorumlog certs client --help`), password or token"


class OffsetOutOfRange(QuorumlogError):
    """The requested offset is outside the partition's readable range, `earliest` to `latest`."""

    code = "OFFSET_OUT_OF_RANGE"
    #: In a group: each range of deleted records, as `(partition, first, after)`, like `on_gap`'s arguments.
    gaps: Sequence[tuple[tuple[str, int], int, int]] = ()

    @property
    def earliest(self) -> int:
        """The first readable offset, or an UnknownOffset if it is not reported."""
        return self._offset("earliest")

    @property
    def latest(self) -> int:
        """The offset after the last readable record, or an UnknownOffset if it is not reported."""
        return self._offset("latest")

    @property
    def is_lost(self) -> bool:
        """Whether the offset is in a gap of tiered storage. Then `earliest` is the end of that gap."""
        return "lost_from" in self.metadata

    @property
    def token(self) -> Token:
        """The responding replica's session token. Pass it as `after=` when you retry from `earliest`."""
        from quorumlog.proto.token import Token

        return Token.parse(self.metadata.get("token", ""))


class RecordTrimmed(OffsetOutOfRange):
    """Retention or a trim has deleted the record. `earliest` is the first offset that is retained."""

    code = "RECORD_TRIMMED"
    default_hint = "retention or a trim has deleted the record; continue at the error's `earliest`"


class RecordLost(OffsetOutOfRange):
    """The record was in an object of tiered storage that was declared lost. The gap ends at `earliest`."""

    code = "RECORD_LOST"


class RecordNotYetReadable(OffsetOutOfRange):
    """The offset is not written yet, not replicated to this node, or held back by an open transaction.

    The same read may succeed later. The client does not wait for that.
    """

    code = "RECORD_NOT_YET_READABLE"
    retriable = True
    default_hint = "if the record was written, an open Kafka transaction may hold it back"


class NoRecord(QuorumlogError):
    """The offset has no record: it was redacted, compacted or aborted, or it ends a Kafka transaction."""

    code = "NO_RECORD"
    default_hint = "read_many() skips such offsets"


class DeletesMissed(QuorumlogError):
    """A reader of a compacted topic may have missed tombstones for values that it has read.

    It fell behind by more than the topic's `delete_retention`. Discard what it has read, and start over. The
    partition does not advance until then, in a group too.
    """

    code = "DELETES_MISSED"
    default_hint = (
        "discard the state built from this topic, and read it again from the start (in a group, after "
        "`quorumlog group seek GROUP --to start --execute`); if you keep no such state, pass strict=False"
    )


class DataDamaged(QuorumlogError):
    """The replica's copy of the data is corrupt and is not served. Another replica may have a good one."""

    code = "DATA_DAMAGED"
    retriable = True  # another replica may have good bytes


class LogFailed(QuorumlogError):
    """An embedded log has stopped because its disk failed or its directory is gone. Close and reopen it.

    Acknowledged records are safe unless the directory was deleted. Those in flight may or may not be
    appended.
    """

    code = "LOG_FAILED"
    outcome_unknown = True
    default_hint = "close the log, check the disk, and reopen it"


class DirectoryRefused(QuorumlogError):
    """The directory cannot be opened as an embedded log. It was not modified."""

    code = "DIRECTORY_REFUSED"


class DirectoryLocked(DirectoryRefused):
    """The directory is already open, in this process or another."""

    code = "DIRECTORY_LOCKED"
    default_hint = "only one process can open a log; to share it, run a node with `quorumlog serve`"


class ProducerError(QuorumlogError):
    """The cluster rejects the producer's id, epoch or sequence number."""

    code = "PRODUCER_ERROR"


class ProducerFenced(ProducerError):
    """A newer epoch of the same producer has taken over. Stop this one."""

    code = "FENCED_PRODUCER"


class UnknownProducer(ProducerError):
    """The cluster does not know this producer, or has expired it."""

    code = "UNKNOWN_PRODUCER"


class OutOfSequence(ProducerError):
    """The producer's sequence numbers have a gap: an earlier batch is missing from the log."""

    code = "OUT_OF_SEQUENCE"


class DeliveryFailed(QuorumlogError):
    """flush() or close() found `count` undelivered records. `errors` has up to ten distinct causes."""

    code = "DELIVERY_FAILED"

    def __init__(self, count: int, errors: Sequence[QuorumlogError]) -> None:
        reasons = "; ".join(dict.fromkeys(str(error) for error in errors))
        hint = next((error.hint for error in errors if error.hint), "")
        super().__init__(f"{records_were(count)} not delivered: {reasons}", hint=hint)
        self.count = count
        self.errors = tuple(errors)
        self.outcome_unknown = any(error.outcome_unknown for error in errors)

    def __reduce__(self) -> tuple[type[DeliveryFailed], tuple[int, tuple[QuorumlogError, ...]]]:
        return DeliveryFailed, (self.count, self.errors)


class EncodingFailed(QuorumlogError):
    """Records could not be encoded as a batch; see `__cause__`. Other batches are still sent."""

    code = "ENCODING_FAILED"
    shows_cause = True


class DeserializationFailed(QuorumlogError):
    """A deserializer raised `__cause__`. `record` has the raw bytes, and `part` is "key" or "value".

    The consumer's position is still at this record; the next read skips it.
    """

    code = "DESERIALIZATION_FAILED"
    shows_cause = True

    def __init__(self, record: Record, part: str, cause: Exception) -> None:
        place = f"{record.topic}/{record.partition} at offset {record.offset}"
        super().__init__(
            f"{place}: cannot deserialize the {part}: {cause!r}",
            hint="continue reading to skip the record, or read it without a deserializer",
        )
        self.record = record
        self.part = part
        self.__cause__ = cause

    def __reduce__(self) -> tuple[object, ...]:
        wording = {"message": self.message, "hint": self.hint, "metadata": self.metadata}  # a scan sets them
        return DeserializationFailed, (self.record, self.part, self.__cause__), wording


class BufferTimeout(QuorumlogError):
    """The producer's buffer stayed full for `delivery_timeout_ms`, so the record was not accepted."""

    code = "BUFFER_TIMEOUT"
    retriable = True


class ClientClosed(QuorumlogError):
    """The client, producer or consumer was closed before or during the call."""

    code = "CLIENT_CLOSED"


class ForkedClient(ClientClosed):
    """The object belongs to the process before a fork, or a child that cannot use gRPC has no fast wire."""

    code = "FORKED_CLIENT"


class WrongEventLoop(ClientClosed):
    """An AsyncClient was used from a second event loop, or a feature cannot run under gevent or eventlet."""

    code = "WRONG_EVENT_LOOP"
    default_hint = "create one AsyncClient per event loop, or use Client, which runs its own loop"


class MissingExtra(QuorumlogError):
    """An optional dependency is not installed. The message has the command that installs it.

    A consumer that raises this keeps its position, so no record is skipped.
    """

    code = "MISSING_EXTRA"


# Reason codes (ErrorInfo.reason, Failure.reason) that map to a class with a different code.
_ALIASES: dict[str, type[QuorumlogError]] = {"BAD_CHECKSUM": InvalidBatch}


def _tree(root: type[QuorumlogError]) -> list[type[QuorumlogError]]:
    return [root, *(below for child in root.__subclasses__() for below in _tree(child))]


BY_REASON: Mapping[str, type[QuorumlogError]] = {
    **{
        cls.code: cls
        for cls in _tree(QuorumlogError)
        if cls
        not in (DeliveryFailed, DeliveryTimeout, EncodingFailed, DeserializationFailed, UnreadableBatch)
    },
    **_ALIASES,
}


def deletes_missed(topic: str, partition: int, offset: int) -> DeletesMissed:
    """Return the error for a reader at this offset."""
    return DeletesMissed(
        f"{topic}/{partition}: tombstones after offset {offset} were removed before they were read",
        metadata={"topic": topic, "partition": str(partition)},
    )


def copy_of(error: QuorumlogError) -> QuorumlogError:
    """Return an error for one of several requests, since each adds its own attempts and outcome."""
    copied = copy(error)
    copied.__cause__ = error.__cause__
    return copied


def background_failure(owner: str, error: BaseException) -> QuorumlogError:
    """Return the error that tells the user of a failed or cancelled background task of `owner`."""
    if isinstance(error, QuorumlogError):
        return error
    if not isinstance(error, Exception):
        return ClientClosed(f"{owner}: a background task was cancelled")
    failure = QuorumlogError(f"{owner}: a background task failed: {error!r}")
    failure.__cause__ = error
    return failure
