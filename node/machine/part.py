"""The base class of the state machine's parts, and the context in which they apply an entry."""

from __future__ import annotations

from collections.abc import Callable, Collection, Iterable, Iterator, Mapping
from dataclasses import dataclass, field
from enum import IntEnum
from operator import attrgetter
from typing import Any, Final, Generic, TypeAlias, TypeVar, cast

from google.protobuf.message import Message

from quorumlog.node.machine.result import OperationResult, Refused
from quorumlog.proto import entry_pb2
from quorumlog.storage.offset_index import ActiveOffsetIndex, PartitionKey

Operation = TypeVar("Operation")  # a message of Operation.operation in entry.proto
Finding = TypeVar("Finding")
P = TypeVar("P", bound="Part")

# Writes a part's saved state into a snapshot, in any thread. It may return fields that take long to encode as
# serialized snapshots instead: protobuf merges messages that are written one after another.
Saved: TypeAlias = Callable[[entry_pb2.StateSnapshot], Iterable[bytes]]

STAMP_BITS: Final = 12  # the low bits of a stamp number the commands within an entry


class Context:
    """The entry that is being applied: its index, time and offset index, and the changes that parts report.

    There is no clock: `time_ms` is the only time, and it is the same on every node.
    """

    __slots__ = ("body", "changed", "next_body", "offset_index", "raft_index", "staged", "stamp", "time_ms")

    def __init__(
        self,
        raft_index: int,
        time_ms: int,
        offset_index: ActiveOffsetIndex,
        changed: dict[PartitionKey, int],
        first_body: int,
    ) -> None:
        self.raft_index = raft_index
        # The stamp of the command that is being applied. Stamps increase and are never reused.
        self.stamp = raft_index << STAMP_BITS
        self.time_ms = time_ms  # the cluster's clock when the entry was made; only a rewind lowers it
        self.offset_index = offset_index  # the active segment's offset index, which gets a row for each batch
        # Partitions that grew, with the bytes added, or whose topic was deleted.
        self.changed = changed
        # File positions in the segment: of the current operation's body, and of the next body. Only the
        # machine sets them.
        self.body = self.next_body = first_body
        # The effects of the operations checked so far, in the same command. Each part has its own keys.
        self.staged: dict[Any, Any] = {}


def _no_result(_operation: object, _context: Context) -> None:
    return None


class CommandPosition(IntEnum):
    """Where an operation may appear in a command. Positions must ascend within a command."""

    ALONE = 0  # the only operation of its command
    GUARD = 1
    TRANSACTION = 2  # at most one
    CHANGE = 3
    LAST = 4


@dataclass(frozen=True, slots=True)
class Handler(Generic[Operation, Finding]):
    """How to check and apply one operation. A command's operations are all checked before any is applied.

    `check` changes only `Context.staged`. It returns a refusal, or a finding that is passed to `apply`, such
    as the operation's target or the original result of a retried operation.

    `first_result` detects retries before anything is checked; see commands.py.
    """

    check: Callable[[Operation, Context], Finding | Refused]
    apply: Callable[[Operation, Finding, Context], OperationResult]
    place: CommandPosition = CommandPosition.ALONE
    level: int = 1  # the feature level that introduced the operation
    field_levels: Mapping[str, int] = field(default_factory=dict)  # of fields that came later, by dotted name
    first_result: Callable[[Operation, Context], OperationResult | Refused | None] = _no_result

    def level_of(self, operation: Operation) -> int:
        """Return the feature level that this operation needs, given the fields that are set."""
        levels = [
            level for name, level in self.field_levels.items() if _is_given(attrgetter(name)(operation))
        ]
        return max(self.level, *levels) if levels else self.level


def _is_given(value: object) -> bool:
    return value.ByteSize() > 0 if isinstance(value, Message) else bool(value)


class Part:
    """One kind of replicated state, and the operations that change it.

    A part uses no clock, randomness or I/O. The default methods suit a stateless part.
    """

    def __init__(self, parts: Parts) -> None:
        """`parts` provides the parts that this one depends on."""

    def operations(self) -> Mapping[str, Handler[Any, Any]]:
        """Return the operations that this part performs, by their field names in entry.proto."""
        return {}

    def forget_topic(self, topic_id: int, context: Context) -> None:
        """Remove all references to a deleted topic."""

    def reconfigure_topic(self, topic_id: int, context: Context) -> None:
        """Handle a change of a topic's settings."""

    def advance_starts(self, topic_ids: Collection[int], context: Context) -> None:
        """Drop the state below the new start offsets of these topics' partitions."""

    def rewind_time(self, context: Context) -> None:
        """Lower the stored times that decide an expiry, after the time was set back to `context.time_ms`."""

    def end_command(self) -> None:
        """Enforce the limits after a command. Within a command, checked state must not be evicted."""

    def save(self) -> Saved:
        """Capture the state for a snapshot. This runs on the event loop: copy little, encode nothing."""
        return _save_nothing

    def load(self, snapshot: entry_pb2.StateSnapshot) -> Callable[[], None]:
        """Decode the state from a snapshot, in any thread. Return a function that installs it."""
        return _load_nothing


class Parts:
    """The parts of one machine, by class.

    - Each is created on first request, so dependencies cannot be circular.
    """

    def __init__(self, kinds: Iterable[type[Part]]) -> None:
        self._by_kind: dict[type[Part], Part] = {}
        for kind in kinds:
            self[kind]

    def __getitem__(self, kind: type[P]) -> P:
        """Return the part of that class."""
        part = self._by_kind.get(kind)
        if part is None:
            part = self._by_kind[kind] = kind(self)
        return cast(P, part)

    def __iter__(self) -> Iterator[Part]:
        """Yield all parts, each after its dependencies."""
        return iter(self._by_kind.values())


def _save_nothing(_snapshot: entry_pb2.StateSnapshot) -> Iterable[bytes]:
    return ()


def _load_nothing() -> None:
    pass
