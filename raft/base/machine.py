"""The interface of the replicated state machine. node/machine implements it."""

from __future__ import annotations

from collections.abc import Callable, Sequence
from typing import Protocol

from quorumlog.storage.format.frame import Frame
from quorumlog.storage.lifecycle.derived_files import Sealable


class Machine(Protocol):
    """A deterministic state machine: same entries, same state and same results, on every node.

    No call may use a clock, randomness or the outcome of I/O. `apply` never raises for anything that a client
    did: a refusal is a result. An exception stops the node.
    """

    def restore(self, base: int, state: bytes | None) -> None:
        """Load the snapshot of the entries before index `base`. None means an empty state."""

    def load(self, base: int, state: bytes) -> Callable[[], None]:
        """Parse a snapshot, and return a function that restores it.

        It may run in any thread, since parsing a large snapshot takes too long for the event loop.
        """

    def begin_segment(self, base: int) -> Sealable | None:
        """Start a new segment at entry `base`, and return the previous one's offset index for writing.

        Returns None if replay begins at `base`, so that there is no previous segment.
        """

    def sealed(self, base: int) -> None:
        """Release the in-memory offset index of segment `base`, whose files are now durable."""

    def apply(self, frame: Frame) -> Sequence[object]:
        """Apply one committed entry; one result per command in it, in order (none for a no-op)."""

    @property
    def time_ms(self) -> int:
        """The newest applied entry's append time. Only `quorumlog cluster rewind-time` can lower it."""

    @property
    def feature_level(self) -> int:
        """The log's replicated feature level; 0 before its first command."""

    @property
    def is_below_floor(self) -> bool:
        """Whether the feature level is too low for any new command but the one that raises it."""

    @property
    def newest_feature_level(self) -> int:
        """The highest feature level that this build supports."""

    @property
    def sync_policy(self) -> int:
        """The replicated setting that decides whether an acknowledgement waits for an fsync."""

    @property
    def log_start(self) -> int:
        """The replicated log start: retention deletes the segments before this Raft index. 0 keeps all."""

    def may_archive(self, origin: tuple[int, int]) -> bool:
        """Return whether an unused archive file must be kept, as a log entry may yet add it to its topic.

        `origin` identifies the rewrite that wrote the file: the topic id, and the version (a Raft index) of
        the topic's list of archive files when the rewrite began.
        """

    @property
    def membership(self) -> bytes:
        """The payload of the newest applied membership entry, or empty. Replicated."""

    @property
    def birth_id(self) -> bytes:
        """The cluster's unique id; empty until it is known. Replicated."""

    @property
    def origin(self) -> bytes:
        """The prefix that the birth id must have if the cluster was just restored from a backup, or b""."""
