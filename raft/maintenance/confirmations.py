"""Tracks what each peer has acknowledged, to detect one whose disk was rolled back. No I/O, no clock.

Raft relies on each node remembering its term and the entries that it acknowledged. A node that was restored
from an old disk image has forgotten some, without knowing it. So its peers record them, and refuse the node
permanently if it reports less after a restart. Each node also counts its starts, and a new process whose
count has not risen must be running on a copy.

Only the loss of entries that were fsynced, and committed under `log.sync=always`, leads to a refusal. Under
`interval` and `os`, a power failure can remove committed entries from a majority, which forces the other
nodes to discard them too. That loss is only logged.
"""

from __future__ import annotations

from collections.abc import Iterable, Mapping
from dataclasses import dataclass, replace

from quorumlog.proto.entry_pb2 import Member
from quorumlog.proto.peer_pb2 import Confirmed
from quorumlog.raft.base.peer_identity import PeerIdentity


@dataclass(frozen=True, slots=True)
class Record:
    """The highest term and entry that a node has acknowledged, kept to detect a later loss of its data."""

    node_id: str
    incarnation: int  # the newest that was met
    term: int = 0  # the highest that it was in
    index: int = 0  # entries up to it were synced there, and committed under `always`
    weak_index: int = 0  # synced there and committed, under any policy

    def is_copy(self, identity: PeerIdentity) -> bool:
        """Return whether a peer's new process seems to run on a copy of its data directory.

        The directory counts process starts, so a normal restart reports a higher count than the last process.
        """
        return identity.incarnation != self.incarnation and _starts(identity.incarnation) <= _starts(
            self.incarnation
        )

    def why_stale(self, identity: PeerIdentity) -> str | None:
        """Return an error message if a restarted peer has lost an acknowledged term or entry, or None."""
        if _starts(identity.incarnation) <= _starts(self.incarnation):
            return None
        if identity.term < self.term:
            return _stale_message(
                self.node_id, f"the node was in term {self.term}, but now reports term {identity.term}"
            )
        if identity.durable_index < self.index:
            return _stale_message(
                self.node_id,
                f"the node had acknowledged entry {self.index}, but its log ends at {identity.durable_index}",
            )
        return None

    def joined(self, other: Record) -> Record:
        """Merge two reports of what one node has acknowledged, keeping the higher term and indexes."""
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
    """A peer process whose data directory was found to be rolled back, and the error message for it."""

    incarnation: int
    why: str


class Confirmations:
    """The highest term and entry that each peer has acknowledged, by the id of its data directory.

    A peer that later reports less has lost data, and is listed in `forgotten` so that it stays refused.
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
        """Merge `record` into the acknowledgement history of a peer's data directory."""
        if directory_id == self._own:
            return
        known = self._records.get(directory_id)
        joined = record if known is None else known.joined(record)
        self.is_urgent |= known is None or known.incarnation != joined.incarnation
        self._records[directory_id] = joined

    def why_stale(self, identity: PeerIdentity) -> str | None:
        """Return evidence from a peer's handshake that its data directory is an old copy, or None."""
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
                known.node_id,
                "the node restarted, but its stored count of starts went from {} to {}".format(*starts[::-1]),
            )
        return None

    def why_refuse(self, identity: PeerIdentity) -> str | None:
        """Return the error message if this peer was earlier found to have rolled-back data, or None.

        Restarting the peer does not lift the refusal, because its lost votes cannot be recovered. But if a
        node and an old copy of its disk were both started, only the process that ran on the copy is refused:
        both have the same directory id, so a later process could be the intact original.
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
        """Return the first and last fsynced entry that a restarted peer lost, once per loss; else None."""
        known = self._records.get(identity.directory_id)
        if known is None or known.incarnation == identity.incarnation:
            return None
        if identity.durable_index >= known.weak_index:
            return None
        self._records[identity.directory_id] = replace(known, weak_index=identity.durable_index)
        return identity.durable_index + 1, known.weak_index

    def keep_members(self, members: Mapping[str, Member]) -> None:
        """Drop the acknowledgement history of data directories that no current member uses."""
        self._records = {
            directory_id: record
            for directory_id, record in self._records.items()
            if (member := members.get(record.node_id)) is not None
            and member.directory_id in (b"", directory_id)
        }

    def to_wire(self) -> list[Confirmed]:
        """Return each peer's acknowledgement history as a protobuf message, sorted by directory id."""
        return [encode(directory_id, self._records[directory_id]) for directory_id in sorted(self._records)]

    def take(self, messages: Iterable[Confirmed], identities: Iterable[PeerIdentity] = ()) -> bool:
        """Merge reports of what each node has acknowledged. Return True if a connected peer lost data."""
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
    """Convert a data directory's acknowledgement history to a protobuf message."""
    return Confirmed(
        node_id=record.node_id,
        directory_id=directory_id,
        incarnation=record.incarnation,
        term=record.term,
        index=record.index,
        weak_index=record.weak_index,
    )


def decode(message: Confirmed) -> Record:
    """Decode from protobuf the highest term and entry that a node has acknowledged."""
    return Record(message.node_id, message.incarnation, message.term, message.index, message.weak_index)


def _stale_message(node_id: str, why: str) -> str:
    return (
        f"the data directory of {node_id!r} is stale, possibly an old copy: {why}; "
        f"remove {node_id!r} from the cluster, empty its directory and add it again"
    )


def _starts(incarnation: int) -> int:
    """Return how often a node was started on the directory, from its incarnation number."""
    return incarnation >> 32
