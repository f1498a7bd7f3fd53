"""The base class of the state machine's components (*parts*), such as Topics, Producers and Groups."""

from __future__ import annotations

from collections.abc import Callable, Collection, Iterable, Iterator, Mapping, Sequence
from dataclasses import dataclass, field
from enum import IntEnum
from operator import attrgetter
from typing import Any, Final, Generic, TypeAlias, TypeVar, cast

from google.protobuf.message import Message

from quorumlog.node.machine.result import OperationResult, Refused
from quorumlog.proto import entry_pb2, stamp
from quorumlog.proto.features import Feature
from quorumlog.storage.format.offset_index import ActiveOffsetIndex, PartitionKey

Operation = TypeVar("Operation")  # a message of Operation.operation in entry.proto
Finding = TypeVar("Finding")
P = TypeVar("P", bound="Part")

# Writes a part's saved state into a snapshot, in any thread. It may return fields that take long to encode as
# serialized snapshots instead: protobuf merges messages that are written one after another. A part that can
# be large is a generator, which yields such a fragment or STEP after every short piece of work.
Saved: TypeAlias = Callable[[entry_pb2.StateSnapshot], Iterable[bytes]]
STEP: Final = b""

STAMP_BITS: Final = stamp.BITS


class Context:
    """Describes the log entry being applied (index, time), and collects the partitions that it changes.

    Handlers must use `time_ms` instead of a clock, because it is the same on every node.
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
    """The order in which kinds of operations must appear within one atomic command."""

    ALONE = 0  # the only operation of its command
    GUARD = 1
    TRANSACTION = 2  # at most one
    CHANGE = 3
    LAST = 4


@dataclass(frozen=True, slots=True)
class Handler(Generic[Operation, Finding]):
    """How to check and apply one operation. A command's operations are all checked before any is applied.

    `check` returns an error, or a value for `apply` such as the topic that it looked up. It may modify only
    `Context.staged`, the scratch space that the checks of one command share.

    `first_result` runs before all checks. If the operation is a retry, it returns the original result.
    """

    check: Callable[[Operation, Context], Finding | Refused]
    apply: Callable[[Operation, Finding, Context], OperationResult]
    place: CommandPosition = CommandPosition.ALONE
    feature: Feature | None = None  # None: every feature level has the operation
    field_features: Mapping[str, Feature] = field(default_factory=dict)  # of later fields, by dotted name
    first_result: Callable[[Operation, Context], OperationResult | Refused | None] = _no_result
    level: int = field(init=False)  # the feature level that introduced the operation

    def __post_init__(self) -> None:
        object.__setattr__(self, "level", 1 if self.feature is None else self.feature.level)

    def level_of(self, operation: Operation) -> int:
        """Return the feature level that this operation needs, given the fields that are set."""
        levels = [
            each.level for name, each in self.field_features.items() if _is_given(attrgetter(name)(operation))
        ]
        return max(self.level, *levels) if levels else self.level


def _is_given(value: object) -> bool:
    return value.ByteSize() > 0 if isinstance(value, Message) else bool(value)


class Part:
    """A component of the state machine, such as Topics: some state, and the operations that change it.

    It must not use a clock, randomness or I/O. The default methods suit a component without state.
    A part tells the parts above it of an event through these hooks, never through a stored callback.
    """

    def __init__(self, parts: Parts) -> None:
        """Create a state machine component, which may look up the components that it needs in `parts`."""

    def operations(self) -> Mapping[str, Handler[Any, Any]]:
        """Return this component's operation handlers, keyed by the operation's field name in entry.proto."""
        return {}

    def before_topic_deletion(self, topic_id: int, context: Context) -> None:
        """Handle the deletion of a topic, which can still be looked up."""

    def forget_topic(self, topic_id: int, context: Context) -> None:
        """Remove all references to a deleted topic."""

    def reconfigure_topic(self, topic_id: int, context: Context) -> None:
        """Handle a change of a topic's settings."""

    def prepare_starts(
        self,
        starts: Sequence[entry_pb2.TopicStart],
        dropped: Sequence[entry_pb2.TopicStart],
        context: Context,
    ) -> None:
        """Act before start offsets move. `dropped` are the offsets before which no waiting job is spared."""

    def advance_starts(self, topic_ids: Collection[int], context: Context) -> None:
        """React to a trim of these topics: discard any state that refers to their deleted records."""

    def begin_delays(self, topic_id: int) -> None:
        """Handle the first delayed job of a topic."""

    def count_archived(self, records: int) -> None:
        """Count the records that the cleaner has written into archive files."""

    def reserves_producer_name(self, name: str) -> bool:
        """Return whether this component uses a name, so that no native producer may take it."""
        return False

    def rewind_time(self, context: Context) -> None:
        """Cap the timestamps used for expiry at `context.time_ms`, after an operator set the time back."""

    def raise_level(self, before: int) -> None:
        """Handle an upgrade from the feature level `before`. The new level is in effect already."""

    def end_command(self) -> None:
        """Evict state that exceeds its size limit. This hook runs after a command, never during one."""

    def save(self) -> Saved:
        """Copy this component's state for a snapshot. It must be quick: another thread serializes it."""
        return _save_nothing

    def load(self, snapshot: entry_pb2.StateSnapshot) -> Callable[[], None]:
        """Decode this component's state from a snapshot, in any thread. Return a function to install it."""
        return _load_nothing


class Parts:
    """The components of one state machine, by class. Each is created at its first lookup."""

    def __init__(self, kinds: Iterable[type[Part]]) -> None:
        self._by_kind: dict[type[Part], Part] = {}
        for kind in kinds:
            self[kind]

    def __getitem__(self, kind: type[P]) -> P:
        """Return the state machine component of this class, creating it if necessary."""
        part = self._by_kind.get(kind)
        if part is None:
            part = self._by_kind[kind] = kind(self)
        return cast(P, part)

    def __iter__(self) -> Iterator[Part]:
        """Yield all components of the state machine, each after those that it depends on."""
        return iter(self._by_kind.values())


def _save_nothing(_snapshot: entry_pb2.StateSnapshot) -> Iterable[bytes]:
    return ()


def _load_nothing() -> None:
    pass
