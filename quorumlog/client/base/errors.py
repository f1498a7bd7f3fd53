"""Errors, grouped by what the caller can do. Foreign errors (gRPC's) become these in translate.py.

    QuorumlogError
      Unavailable            no node could take the request now: the same request may work later
        ConnectionFailed       no endpoint answered at all; `attempts` says why each one failed
        NoLeader               the cluster is electing, or has no majority
        NotLeader              another node leads (followed by the client itself; seen only with route="any")
        Busy                   the server's queue is full
        NoSpace                the server's disk is full
        Dropped                a new leader put another entry in its place
        SlowReader             a stream's answers were not read for too long (a consumer goes on by itself)
        ShuttingDown           the node is stopping
        KeyMissing             the node lacks an encryption key
        NotCaughtUp            a session read met a replica that lags
        NotConfirmed           a linearizable read met a node that no majority confirms
        Timeout                no node answered in time; nothing was written
      OutcomeUnknown         a write may or may not have been applied
        DeliveryTimeout        records were not acknowledged within the delivery timeout
      InvalidRequest         the request can never work as it is
        WrongType              an argument has another type than is expected: a TypeError, too
        UnknownTopic, UnknownPartition, TopicExists, InvalidName
        TopicReplaced          an UnknownTopic: a new topic has the name of one that was read
        RecordTooLarge, InvalidBatch, UnknownOption, Unsupported, UnknownNode, WrongCluster
        TransactionTooLarge    a transaction is above a limit
      GuardFailed            a condition of the write does not hold; has `expected` and `actual`
      AlreadyDone            an outbox has sent this before; has `mark`
      MembershipRefused      the members cannot be changed so, or not now
      TransferFailed         leadership stays, or went to another node than was asked
      PermissionDenied       the certificate's owner is not granted this
      Unauthenticated        the certificate, password or token is not valid for the cluster
      OffsetOutOfRange       before the log's start or after its end; has `earliest` and `latest`
      DeletesMissed          a strict consumer of a compacted topic may have read values that are deleted
      LogFailed              an embedded log has stopped: its disk failed, or its directory is gone
      DirectoryRefused       a directory cannot be opened as an embedded log; nothing was changed
        DirectoryLocked        another process, or this one, has it open
      DataDamaged            the asked replica's bytes are damaged: another replica may have good ones
      ProducerError          the producer's place in its stream is lost
        ProducerFenced         a newer epoch of the same producer is at work: stop this one
        UnknownProducer        the cluster has forgotten it
        OutOfSequence          a batch before this one is missing
      DeliveryFailed         flush() or close(): records were not delivered; has `count` and `errors`
      EncodingFailed         records could not be made into a batch; `__cause__` says why
      DeserializationFailed  a record that the consumer's deserializer cannot read; has `record` and `part`
      BufferTimeout          no room in the producer's buffer within the time given
      ClientClosed           the client, producer or consumer was closed
        ForkedClient           it was made before this process was forked, or gRPC cannot work in this process
        WrongEventLoop         a client is used on another event loop than its own, or cannot have one
      MissingExtra           a package is not installed; the message has the line that installs it

Every error has `code` (the wire's reason), `retriable` (the same request may work later; the client has
already retried within its timeouts), `outcome_unknown`, `hint` (what to do next) and `attempts`.
"""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from dataclasses import dataclass
from typing import TYPE_CHECKING, ClassVar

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
    """One endpoint that was asked, and why it failed."""

    address: str
    cause: str

    def __str__(self) -> str:
        return f"{self.address}: {self.cause}"


class QuorumlogError(Exception):
    """Root of all errors of the client."""

    __slots__ = ("_hidden_cause",)  # beside __dict__: pickling and copying leave it behind

    code: ClassVar[str] = "ERROR"
    retriable: ClassVar[bool] = False
    shows_cause: ClassVar[bool] = False  # its cause may be the caller's own code: a traceback prints it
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
        super().__init__(message)
        self.message = message
        self.attempts = tuple(attempts)
        self.metadata = dict(metadata or {})
        self.hint = hint or self.default_hint.replace("NAME", self.metadata.get("topic", "NAME"))
        self.answered = False  # True: a node said so; False: it was found out here
        self.repeated = False  # True: an earlier attempt of the same request may have been applied
        self._hidden_cause: BaseException | None = None

    @property
    def cause(self) -> BaseException | None:
        """The underlying error, such as gRPC's; None: there is none."""
        return self.__cause__ or self._hidden_cause

    def hide_cause(self) -> None:
        """Keep the cause out of the traceback, unless it can tell the caller more than the message does."""
        if not (self.shows_cause or type(self) is QuorumlogError):  # the root itself stands for a bug
            self._hidden_cause, self.__cause__ = self.cause, None
        self.__suppress_context__ = self.__cause__ is not None

    def __str__(self) -> str:
        if not self.attempts or (self.answered and len(self.attempts) == 1):
            return self.message
        tried = "; ".join(str(attempt) for attempt in self.attempts)
        return f"{self.message} (tried {tried})"


class Unavailable(QuorumlogError):
    """No node could take the request now."""

    code = "UNAVAILABLE"
    retriable = True
    default_hint = "see `quorumlog cluster status`"


class ConnectionFailed(Unavailable):
    """No endpoint answered."""

    code = "CONNECTION_FAILED"
    default_hint = "check that the nodes run, and the addresses given"


class NoLeader(Unavailable):
    """The cluster is electing a leader, or has no majority."""

    code = "NO_LEADER"
    default_hint = "a majority of the nodes must run and reach each other: see `quorumlog cluster status`"


class NotLeader(Unavailable):
    """Another node leads: `leader_address`, if it is known."""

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
    """The server's queue of proposals is full, or it has too many calls in flight."""

    code = "BUSY"


class NoSpace(Unavailable):
    """The server's disk is full."""

    code = "NO_SPACE"
    default_hint = "free disk space on the nodes: see the alarms in `quorumlog cluster status`"


class Dropped(Unavailable):
    """A new leader put another entry in its place: surely not applied."""

    code = "DROPPED"


class SlowReader(Unavailable):
    """The answers of a stream were not read for too long."""

    code = "SLOW_READER"


class ShuttingDown(Unavailable):
    """The node is stopping."""

    code = "SHUTTING_DOWN"


class NotCaughtUp(Unavailable):
    """The replica has not applied the writes that the session asks for, within the time given."""

    code = "NOT_CAUGHT_UP"


class KeyMissing(Unavailable):
    """The node lacks an encryption key that the request needs."""

    code = "KEY_MISSING"
    default_hint = "add the key to the nodes' encryption.key_file: see `quorumlog key ls`"


class NotConfirmed(Unavailable):
    """No majority confirmed the leader within the time given: the newest records cannot be known."""

    code = "NOT_CONFIRMED"
    default_hint = "a majority of the nodes must run and reach each other: see `quorumlog cluster status`"


class Timeout(Unavailable):
    """No node answered within the time given. Only reads end so: of a write the outcome may be unknown."""

    code = "TIMEOUT"
    default_hint = "see which nodes answer: `quorumlog cluster status`"


class OutcomeUnknown(QuorumlogError):
    """A write may or may not have been applied."""

    code = "OUTCOME_UNKNOWN"
    retriable = True
    outcome_unknown = True
    default_hint = "read back to see whether it was applied"


class DeliveryTimeout(OutcomeUnknown):
    """Not acknowledged in time; `outcome_unknown` is False if the records were surely not applied."""

    code = "DELIVERY_TIMEOUT"
    retriable = False

    def __init__(
        self, message: str, *, attempts: Sequence[Attempt] = (), outcome_unknown: bool = True
    ) -> None:
        hint = "read back to see whether it was applied" if outcome_unknown else Unavailable.default_hint
        super().__init__(message, attempts=attempts, hint=hint)
        self.outcome_unknown = outcome_unknown


class InvalidRequest(QuorumlogError):
    """The request can never work as it is."""

    code = "BAD_REQUEST"


class WrongType(InvalidRequest, TypeError):
    """An argument of another type than is expected: a TypeError, too."""

    code = "WRONG_TYPE"


class UnknownTopic(InvalidRequest):
    """There is no topic of that name; the message names one that looks like it, if there is one."""

    code = "UNKNOWN_TOPIC"
    default_hint = "create it: client.create_topic('NAME')"


class TopicReplaced(UnknownTopic):
    """The topic was deleted, and a new one has its name: its offsets began again.

    A consumer that reads on after this error reads the new topic, from the consumer's `start`.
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
        default = "read on to begin at `start` in the new topic"
        super().__init__(message, attempts=attempts, metadata=metadata, hint=hint or default)


class UnknownPartition(InvalidRequest):
    """The topic has no partition of that number."""

    code = "UNKNOWN_PARTITION"


class TopicExists(InvalidRequest):
    """There is a topic of that name already."""

    code = "TOPIC_EXISTS"


class InvalidName(InvalidRequest):
    """A topic's name is 1 to 249 of A-Z a-z 0-9 . _ - and neither '.' nor '..'."""

    code = "BAD_NAME"


class RecordTooLarge(InvalidRequest):
    """A record or batch is above the limit."""

    code = "BATCH_TOO_LARGE"


class TransactionTooLarge(InvalidRequest):
    """A transaction is in one entry of the log: it holds 12 MiB, and 4,096 partitions and conditions."""

    code = "TRANSACTION_TOO_LARGE"
    default_hint = "split it: nothing in it can wait for the rest then"


class InvalidBatch(InvalidRequest):
    """A batch contradicts itself or its checksum."""

    code = "BAD_BATCH"


class UnreadableBatch(InvalidBatch):
    """A stored batch cannot be unpacked: its producer built it wrong, or this client lacks its encoding.

    `offset` is that of its first record, `next_offset` that behind its last; `raw` has the body's bytes as
    they are stored, `header` says how they are packed. The consumer's position is still the batch; reading
    on goes behind it.
    """

    code = "UNREADABLE_BATCH"
    default_hint = "read on to leave the batch out; the error's raw attribute has its bytes"

    def __init__(
        self, place: str, offset: int, next_offset: int, raw: bytes, header: object, cause: Exception
    ) -> None:
        last = next_offset - 1
        records = f"record {offset}" if offset == last else f"records {offset} to {last}"
        super().__init__(f"{place}: {records} cannot be unpacked: {cause}")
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
    """An option or argument that does not exist, or a value that it cannot have."""

    code = "UNKNOWN_OPTION"


class Unsupported(InvalidRequest):
    """The server does not know the request: another version, or not a quorumlog node."""

    code = "UNSUPPORTED"
    default_hint = "check that the address is a quorumlog client port and that versions match"


class UnknownNode(InvalidRequest):
    """No member of the cluster has that name."""

    code = "UNKNOWN_NODE"
    default_hint = "see the members: quorumlog cluster members"


class WrongCluster(InvalidRequest):
    """A node belongs to another cluster than was named, or than the client has reached; nothing was done."""

    code = "WRONG_CLUSTER"
    default_hint = "give the addresses of one cluster; `quorumlog cluster status` says which one a node is of"


class MembershipRefused(QuorumlogError):
    """The members cannot be changed so, or not now: the message says why. Nothing was changed."""

    code = "MEMBERSHIP_REFUSED"
    default_hint = "see the members, and which of them answer: quorumlog cluster members"


class TransferFailed(QuorumlogError):
    """Leadership stays, or went to another node than was asked: the message says how far it came."""

    code = "TRANSFER_FAILED"
    default_hint = "see who leads and who lags: quorumlog cluster members"


class GuardFailed(QuorumlogError):
    """A condition of the write does not hold: read again, and decide again. Nothing was written.

    For an expected end: `expected` is the offset that the next record was to get, `actual` the one that it
    would get. For an unchanged key: the offset that you gave, and the end of the partition.
    """

    code = "GUARD_FAILED"
    default_hint = "read what was appended meanwhile, and decide again"

    @property
    def expected(self) -> int:
        """The expected offset, or -1."""
        return int(self.metadata.get("expected", -1))

    @property
    def actual(self) -> int:
        """The offset that the next record gets, or -1."""
        return int(self.metadata.get("actual", -1))


class AlreadyDone(QuorumlogError):
    """The log has this already, from an earlier transaction of this name: see `mark`. Nothing was written."""

    code = "ALREADY_DONE"

    @property
    def mark(self) -> int:
        """The highest mark of the name."""
        return int(self.metadata.get("mark", 0))


class GroupFenced(QuorumlogError):
    """Another consumer of the group has the partition now: what was in hand of it is that one's to do."""

    code = "FENCED_MEMBER"
    default_hint = "see why: quorumlog group explain"


class UnknownGroup(InvalidRequest):
    """There is no consumer group of this name."""

    code = "UNKNOWN_GROUP"
    default_hint = "see which there are: quorumlog group ls"


class GroupNotEmpty(QuorumlogError):
    """The group has consumers; nothing was deleted."""

    code = "GROUP_NOT_EMPTY"
    default_hint = "stop its consumers first; who they are: quorumlog group describe"


class UnknownMember(QuorumlogError):
    """The consumer is no member of its group any more. The client joins again by itself."""

    code = "UNKNOWN_MEMBER"
    retriable = True


class PermissionDenied(QuorumlogError):
    """The certificate's owner is not granted this request; nothing was done."""

    code = "PERMISSION_DENIED"
    default_hint = "ask the cluster's administrator for a grant to the name in your certificate"


class Unauthenticated(QuorumlogError):
    """The certificate names no client of this cluster or has expired, or the password or token is wrong."""

    code = "UNAUTHENTICATED"
    default_hint = "use a valid certificate (`quorumlog certs client --help`), password or token"


class OffsetOutOfRange(QuorumlogError):
    """The offset is before `earliest` or after `latest`."""

    code = "OFFSET_OUT_OF_RANGE"

    @property
    def earliest(self) -> int:
        """First readable offset, or -1 if the server did not say."""
        return int(self.metadata.get("earliest", -1))

    @property
    def latest(self) -> int:
        """Offset after the last readable record, or -1 if the server did not say."""
        return int(self.metadata.get("latest", -1))

    @property
    def token(self) -> Token:
        """The state that this was said of: an older one may not have `earliest` yet."""
        from quorumlog.proto.token import Token

        return Token.parse(self.metadata.get("token", ""))


class DeletesMissed(QuorumlogError):
    """A `strict` consumer of a compacted topic may have read values whose deletion it will never see.

    It took longer than the topic's `delete_retention` to get here. Forget what it has read, and begin again.
    """

    code = "DELETES_MISSED"
    default_hint = "forget what was read of the topic, and read it from the start"


class DataDamaged(QuorumlogError):
    """The replica's bytes are damaged; it does not serve them."""

    code = "DATA_DAMAGED"
    retriable = True  # another replica may have good bytes


class LogFailed(QuorumlogError):
    """An embedded log has stopped for good: the state of its disk is unknown until it is opened again.

    Acknowledged records are safe, unless the directory was deleted; those under way may have been appended or
    not.
    """

    code = "LOG_FAILED"
    outcome_unknown = True
    default_hint = "close it, look at the disk, and open it again"


class DirectoryRefused(QuorumlogError):
    """A directory cannot be opened as an embedded log; nothing in it was changed."""

    code = "DIRECTORY_REFUSED"


class DirectoryLocked(DirectoryRefused):
    """Another process, or this one, has the directory open."""

    code = "DIRECTORY_LOCKED"
    default_hint = "one process at a time opens it; several can share a node: `quorumlog serve`"


class ProducerError(QuorumlogError):
    """The producer's place in its stream is lost."""

    code = "PRODUCER_ERROR"


class ProducerFenced(ProducerError):
    """A newer epoch of this producer is at work."""

    code = "FENCED_PRODUCER"


class UnknownProducer(ProducerError):
    """The cluster has forgotten this producer id."""

    code = "UNKNOWN_PRODUCER"


class OutOfSequence(ProducerError):
    """A batch before this one is missing from the log."""

    code = "OUT_OF_SEQUENCE"


class DeliveryFailed(QuorumlogError):
    """Records were not delivered: how many, and the distinct reasons (at most ten)."""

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
    """Records could not be made into a batch (`__cause__`: a codec, memory, a bug); others are sent."""

    code = "ENCODING_FAILED"
    shows_cause = True


class DeserializationFailed(QuorumlogError):
    """A deserializer raised (`__cause__`): `record` has the bytes, `part` is "key" or "value".

    The consumer's position is still this record; reading on goes behind it.
    """

    code = "DESERIALIZATION_FAILED"
    shows_cause = True

    def __init__(self, record: Record, part: str, cause: Exception) -> None:
        place = f"{record.topic}/{record.partition} at offset {record.offset}"
        super().__init__(
            f"{place}: the {part}: {cause!r}",
            hint="read on to leave it out, or read it without a deserializer",
        )
        self.record = record
        self.part = part
        self.__cause__ = cause

    def __reduce__(self) -> tuple[type[DeserializationFailed], tuple[Record, str, BaseException | None]]:
        return DeserializationFailed, (self.record, self.part, self.__cause__)


class BufferTimeout(QuorumlogError):
    """The producer's buffer had no room within the time given: nothing of the record was taken."""

    code = "BUFFER_TIMEOUT"
    retriable = True


class ClientClosed(QuorumlogError):
    """The client, producer or consumer was closed before or while it was used."""

    code = "CLIENT_CLOSED"


class ForkedClient(ClientClosed):
    """The client was made before this process was forked, or gRPC cannot start again in it."""

    code = "FORKED_CLIENT"


class WrongEventLoop(ClientClosed):
    """An AsyncClient belongs to the event loop that first used it; under gevent no loop can run."""

    code = "WRONG_EVENT_LOOP"
    default_hint = "make one AsyncClient per event loop, or use Client, which has a loop of its own"


class MissingExtra(QuorumlogError):
    """A package is not installed that only some programs need; the message has the line that installs it.

    A consumer stays where it is until it can read on: no record is left out.
    """

    code = "MISSING_EXTRA"


# Reasons on the wire (ErrorInfo.reason, Failure.reason) that are not simply a class's own code.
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
