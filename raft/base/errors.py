"""Errors of the replication layer, by what the caller can do.

    RaftError
      NotProposed          certainly not applied: try again, elsewhere or later
        NotLeader            ask the leader that it names, if any
        Dropped              another leader's entry took the place
        Busy                 the queue of proposals is full
        TooLarge             the command does not fit into an entry
        Unsupported          the log's feature level is too low for the command
        NoSpace              the disk is full (storage's error, translated)
        Stopping             this node is shutting down
        TransferFailed       leadership did not move, or moved to another node than the target
        MembershipRefused    the members cannot change so, or not now
        NotConfirmed         no majority confirmed the leader: the newest entries are not known
      OutcomeUnknown       may or may not have been applied: only an idempotent repeat is safe

A bug or a broken disk ends the process, with one of the exit codes below.
"""

from __future__ import annotations

from typing import NoReturn

from quorumlog.storage.errors import Corrupt, SyncFailed

EXIT_TOO_OLD = 1  # the log needs a newer version; the same code as when a node finds that at its start
EXIT_LISTENER_ENDED = 69  # a port no longer accepts connections; a restart helps (EX_UNAVAILABLE)
EXIT_BUG = 70  # internal error, an invariant does not hold (sysexits: EX_SOFTWARE)
EXIT_DIRECTORY_GONE = 72  # the data directory was deleted or moved under the node (EX_OSFILE)
EXIT_SYNC_FAILED = 74  # fsync failed: the state of the disk is unknown (EX_IOERR)
EXIT_DAMAGED = 75  # a file that votes or commits depend on is corrupt

# Advice for the last one: the node cannot repair itself safely.
WHEN_DAMAGED = (
    "this node cannot rejoin with corrupt data: remove it from the cluster, empty its directory and "
    "add it again; the other nodes have every acknowledged record. Do not put an old copy of the directory "
    "back: it lacks the node's latest acknowledgements and votes"
)

WHEN_GONE = (
    "no further writes are acknowledged. If the directory was moved, move it back and start the node; if it "
    "was deleted, remove the node from the cluster and add it again"
)


class RaftError(Exception):
    """Root of the replication layer's errors."""


class NotProposed(RaftError):
    """The command was not applied, and never will be."""


class NotLeader(NotProposed):
    """This node does not lead; `leader_id` and `leader_address` (for clients) name the leader, if known."""

    def __init__(self, leader_id: str | None, leader_address: str | None, term: int) -> None:
        super().__init__(f"not the leader of term {term}; leader: {leader_id or 'none known'}")
        self.leader_id = leader_id
        self.leader_address = leader_address
        self.term = term


class Dropped(NotProposed):
    """A new leader replaced the command's entry, so the command was not applied."""


class Busy(NotProposed):
    """The queue of proposals is full."""


class TooLarge(NotProposed):
    """The command does not fit into an entry."""


class Unsupported(NotProposed):
    """The log's feature level is too low for the command."""


class NoSpace(NotProposed):
    """The disk is full: nothing was appended."""


class Stopping(NotProposed):
    """The node is shutting down."""


class TransferFailed(NotProposed):
    """Leadership was not handed over; the message says why."""


class MembershipRefused(NotProposed):
    """The membership change is invalid, or not possible now; the message says why."""


class NotConfirmed(NotProposed):
    """A linearizable read failed: no majority confirmed the leader in time."""


class OutcomeUnknown(RaftError):
    """A command may or may not be applied: it timed out, or leadership was lost, after it was appended."""


class CorruptHardState(RaftError):
    """The term file is missing, corrupt or another directory's, so the node could vote twice."""


class StaleDirectory(CorruptHardState):
    """The data directory is stale: it lacks entries or votes that it confirmed to a peer."""


class Fatal(Exception):
    """The node must stop at once."""

    def __init__(self, exit_code: int, message: str) -> None:
        super().__init__(message)
        self.exit_code = exit_code


def fail(error: BaseException) -> NoReturn:
    """Raise Fatal for a worker thread's error: a disk failure, corruption, or a bug."""
    if isinstance(error, SyncFailed):
        raise Fatal(EXIT_SYNC_FAILED, f"fsync failed, the state of the disk is unknown: {error}") from error
    if isinstance(error, Corrupt):
        raise Fatal(EXIT_DAMAGED, str(error)) from error
    raise Fatal(EXIT_BUG, f"the disk worker failed: {error!r}") from error
