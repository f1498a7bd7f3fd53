"""Machine: the interface of the state machine that a replica feeds. node/machine implements it."""

from __future__ import annotations

from collections.abc import Callable, Sequence
from typing import Protocol

from quorumlog.storage.frame import Frame
from quorumlog.storage.sealable import Sealable


class Machine(Protocol):
    """A deterministic state machine: same entries, same state and same results, on every node.

    No call may use a clock, randomness or the outcome of I/O. `apply` never raises for anything that a client
    did: a refusal is a result. An exception stops the node.
    """

    def restore(self, base: int, state: bytes | None) -> None:
        """Load the snapshot as of `base - 1`; None means an empty state. Entry `base` comes next."""

    def load(self, base: int, state: bytes) -> Callable[[], None]:
        """Parse a snapshot, and return a function that restores it.

        It may run in any thread, since parsing a large snapshot takes too long for the event loop.
        """

    def begin_segment(self, base: int) -> Sealable | None:
        """Freeze the previous segment's offset index, before entry `base` starts a new segment.

        Returns None if there is nothing to seal, because replay begins at `base`.
        """

    def sealed(self, base: int) -> None:
        """Release the in-memory offset index of segment `base`, whose files are now durable."""

    def apply(self, frame: Frame) -> Sequence[object]:
        """Apply one committed entry; one result per command in it, in order (none for a no-op)."""

    @property
    def time_ms(self) -> int:
        """The time of the newest entry that was applied: only a rewind lowers it."""

    @property
    def feature_level(self) -> int:
        """Which entries the log may have; 0: it has no command yet. Part of the state."""

    @property
    def newest_feature_level(self) -> int:
        """The highest level that this build knows."""

    @property
    def sync_policy(self) -> int:
        """The replicated entry_pb2.SyncPolicy that acknowledgements are given under."""

    @property
    def log_start(self) -> int:
        """Base of the first segment that retention keeps, by agreement; 0: all. Part of the state."""

    def may_archive(self, origin: tuple[int, int]) -> bool:
        """Return whether a future entry can still refer to an archive file with that origin."""

    @property
    def membership(self) -> bytes:
        """Payload of the newest membership entry that was applied, or empty. Part of the state."""

    @property
    def birth_id(self) -> bytes:
        """Identifies this cluster among all of its name; empty: not known yet. Part of the state."""

    @property
    def origin(self) -> bytes:
        """How the birth id of a restored cluster will begin, while it is not known; otherwise empty."""
