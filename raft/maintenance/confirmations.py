"""Tracks what each peer's data directory has acknowledged, to detect a rolled-back one. No I/O, no clock.

Raft relies on a node remembering its term and its acknowledged entries. A directory that was restored to an
older state does not, and cannot tell. So its peers record what it has confirmed. If its handshake reports
less, it is stale, and they refuse it permanently.

An entry counts as confirmed if the directory has fsynced it, and it was committed under the sync policy
`always`. Under `interval` and `os`, a power failure can remove committed entries from a majority, and a node
that still has them must discard them. That loss is logged, and the node remains a member.

A running process loses nothing, so its Hello is compared only with earlier processes on the directory. Each
start has a new incarnation number, which also reveals a copy of the directory that has been started since.
"""

from __future__ import annotations

from collections.abc import Iterable, Mapping
from dataclasses import dataclass, replace

from quorumlog.proto.entry_pb2 import Member
from quorumlog.proto.peer_pb2 import Confirmed
from quorumlog.raft.base.peer_identity import PeerIdentity


@dataclass(frozen=True, slots=True)
class Record:
    """The highest term and entry that one data directory has acknowledged."""

    node_id: str
    incarnation: int  # the newest that was met
    term: int = 0  # the highest that it was in
    index: int = 0  # entries up to it were synced there, and committed under `always`
    weak_index: int = 0  # synced there and committed, under any policy

    def is_copy(self, identity: PeerIdentity) -> bool:
        """Return whether a process runs on a copied directory: it is new, but its start count is not."""
        return identity.incarnation != self.incarnation and _starts(identity.incarnation) <= _starts(
            self.incarnation
        )

    def why_stale(self, identity: PeerIdentity) -> str | None:
        """Return why a later process on the directory is stale; None if it is not."""
        if _starts(identity.incarnation) <= _starts(self.incarnation):
            return None
        if identity.term < self.term:
            return _stale_message(
                self.node_id, f"it was in term {self.term}, but reports term {identity.term}"
            )
        if identity.durable_index < self.index:
            return _stale_message(
                self.node_id, f"it had entry {self.index}, but its log ends at {identity.durable_index}"
            )
        return None

    def joined(self, other: Record) -> Record:
        """Return the two records merged."""
        # Of two that were started equally often the first counts: the other is a copy.
        newest = self if _starts(self.incarnation) >= _starts(other.incarnation) else other
        return Record(
            self.node_id,
            newest.incarnation,
            max(self.term, other.term),
            max(self.index, other.index),
            max(self.weak_index, other.weak_index),
        )


@dataclass(frozen=True, slots=True)
class Verdict:
    """A process that was found stale, and the reason to show."""

    incarnation: int
    why: str


class Confirmations:
    """The records, by directory id.

    - A record never decreases, except for `weak_index` after a reported loss.
    - `forgotten` has the last stale process of each directory. An old image may run as a clone beside the
      original, with the same directory id; only the clone is refused.
    - There is one record per member, or a few while its id is not bound to a directory.
    """

    def __init__(self, own_directory_id: bytes) -> None:
        self._own = own_directory_id  # only peers can attest what this node must still have
        self._records: dict[bytes, Record] = {}
        self.forgotten: dict[bytes, Verdict] = {}  # by directory id
        self.is_urgent = False  # a directory or an incarnation is not on disk yet

    @property
    def records(self) -> Mapping[bytes, Record]:
        return self._records

    def add(self, directory_id: bytes, record: Record) -> None:
        """Merge a record of a directory."""
        if directory_id == self._own:
            return
        known = self._records.get(directory_id)
        joined = record if known is None else known.joined(record)
        self.is_urgent |= known is None or known.incarnation != joined.incarnation
        self._records[directory_id] = joined

    def why_stale(self, identity: PeerIdentity) -> str | None:
        """Return why a new Hello shows that a directory is stale; None if it does not."""
        if (verdict := self.why_refuse(identity)) is not None:
            return verdict
        known = self._records.get(identity.directory_id)
        if known is None:
            return None
        if (why := known.why_stale(identity)) is not None:
            self.forgotten[identity.directory_id] = Verdict(identity.incarnation, why)
            return why
        if known.is_copy(identity):
            # It may be a late Hello, so the verdict is not kept against later processes on the directory.
            starts = _starts(identity.incarnation), _starts(known.incarnation)
            return _stale_message(
                known.node_id, "it was started {} times, but reports {}".format(*starts[::-1])
            )
        return None

    def why_refuse(self, identity: PeerIdentity) -> str | None:
        """Return why this process, or an earlier one on its directory, was found stale; otherwise None.

        A later process may have fetched the lost entries, but not the lost votes, so the verdict stands. The
        exception is a directory with another known process that was started at least as often: this one may
        descend from that, and is checked on its own.
        """
        verdict, known = self.forgotten.get(identity.directory_id), self._records.get(identity.directory_id)
        if verdict is None or identity.incarnation == verdict.incarnation:
            return verdict.why if verdict is not None else None
        if _starts(identity.incarnation) <= _starts(verdict.incarnation):
            return None
        has_original = (
            known is not None
            and known.incarnation != verdict.incarnation
            and _starts(known.incarnation) >= _starts(verdict.incarnation)
        )
        return None if has_original else verdict.why

    def take_loss(self, identity: PeerIdentity) -> tuple[int, int] | None:
        """Return the range of entries that a node has lost under a weak sync policy, only once; else None."""
        known = self._records.get(identity.directory_id)
        if known is None or known.incarnation == identity.incarnation:
            return None
        if identity.durable_index >= known.weak_index:
            return None
        self._records[identity.directory_id] = replace(known, weak_index=identity.durable_index)
        return identity.durable_index + 1, known.weak_index

    def keep_members(self, members: Mapping[str, Member]) -> None:
        """Forget the directories that a committed membership excludes for good."""
        self._records = {
            directory_id: record
            for directory_id, record in self._records.items()
            if (member := members.get(record.node_id)) is not None
            and member.directory_id in (b"", directory_id)
        }

    def to_wire(self) -> list[Confirmed]:
        """Return the records as messages, in a fixed order."""
        return [encode(directory_id, self._records[directory_id]) for directory_id in sorted(self._records)]

    def take(self, messages: Iterable[Confirmed], identities: Iterable[PeerIdentity] = ()) -> bool:
        """Merge records from a peer or the file. Return whether they show that a connected peer is stale."""
        present = {identity.directory_id: identity for identity in identities}
        is_new = False
        for message in messages:
            record, identity = decode(message), present.get(message.directory_id)
            if identity is not None and self.why_refuse(identity) is None:
                why = record.why_stale(identity)
                if why is not None:
                    self.forgotten[message.directory_id] = Verdict(identity.incarnation, why)
                    is_new = True
            self.add(message.directory_id, record)
        return is_new


def encode(directory_id: bytes, record: Record) -> Confirmed:
    """Return a record as a message."""
    return Confirmed(
        node_id=record.node_id,
        directory_id=directory_id,
        incarnation=record.incarnation,
        term=record.term,
        index=record.index,
        weak_index=record.weak_index,
    )


def decode(message: Confirmed) -> Record:
    """Return the record in a message."""
    return Record(message.node_id, message.incarnation, message.term, message.index, message.weak_index)


def _stale_message(node_id: str, why: str) -> str:
    return (
        f"the data directory of {node_id!r} is stale, possibly an old copy: {why}; "
        f"remove {node_id!r} from the cluster, empty its directory and add it again"
    )


def _starts(incarnation: int) -> int:
    """Return how often a node was started on the directory, from its incarnation number."""
    return incarnation >> 32
