"""Confirmations: what the data directories of peers have confirmed, as this node knows it. No I/O, no clock.

A vote and a copy count because the directory behind them remembers its term, and every entry that it called
durable. A directory that was put back to an older state does not remember, and nothing in it says so. So its
peers keep what it has confirmed. At the handshake it says what it has; if that is less, it has forgotten, and
they refuse it for good.

An entry counts as confirmed if the directory's own fdatasync covered it and it is committed; others may be
truncated. Only entries that were committed under the sync policy `always` are held against a node: they are
on the disks of a majority, so no power cut takes them back. Under `interval` and `os` one may, and a node
that still has them then gives way to those that do not: the log reports such a loss, and the node stays.

A process forgets nothing while it runs. So its Hello is compared only with what earlier processes on the
directory have confirmed: the incarnation tells them apart. It also reveals a copy that was started since.
"""

from __future__ import annotations

from collections.abc import Iterable, Mapping
from dataclasses import dataclass, replace

from quorumlog.proto.entry_pb2 import Member
from quorumlog.proto.peer_pb2 import Confirmed
from quorumlog.raft.base.peer_identity import PeerIdentity


@dataclass(frozen=True, slots=True)
class Record:
    """What one directory has confirmed."""

    node_id: str
    incarnation: int  # the newest that was met
    term: int = 0  # the highest that it was in
    index: int = 0  # entries up to it were synced there, and committed under `always`
    weak_index: int = 0  # synced there and committed, under any policy

    def is_copy(self, identity: PeerIdentity) -> bool:
        """Is that process another one than the one met last, and not started later?"""
        return identity.incarnation != self.incarnation and _starts(identity.incarnation) <= _starts(
            self.incarnation
        )

    def why_stale(self, identity: PeerIdentity) -> str | None:
        """Why a later process on the directory has forgotten some of this; None: it has not."""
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
    """The reason, for people, why a process has forgotten what its directory confirmed."""

    incarnation: int
    why: str


class Confirmations:
    """The records, by directory id.

    - A record never says less than before, except for `weak_index` after a reported loss.
    - `forgotten`: the last process on each directory that knew less than an earlier one had confirmed. An old
      image may run as a clone beside the node itself, with its directory id: the verdict is on the clone
      alone.
    - At most one for each member, or a few while its name is not bound to a directory.
    """

    def __init__(self, own_directory_id: bytes) -> None:
        self._own = own_directory_id  # only others can say what this node may not forget
        self._records: dict[bytes, Record] = {}
        self.forgotten: dict[bytes, Verdict] = {}  # by directory id
        self.is_urgent = False  # a directory or an incarnation is not on disk yet

    @property
    def records(self) -> Mapping[bytes, Record]:
        return self._records

    def add(self, directory_id: bytes, record: Record) -> None:
        """Take a record of a directory, from any source."""
        if directory_id == self._own:
            return
        known = self._records.get(directory_id)
        joined = record if known is None else known.joined(record)
        self.is_urgent |= known is None or known.incarnation != joined.incarnation
        self._records[directory_id] = joined

    def why_stale(self, identity: PeerIdentity) -> str | None:
        """Why a node has forgotten what its directory confirmed, by its Hello just now; None: it has not."""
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
        """Return why this process, or an earlier one on its directory, has forgotten; None: neither has.

        A later process may have got the lost entries from others, but not the lost votes: the verdict stays.
        Unless another process was met that was started as often, or more often: then this one may descend
        from it, and has to show what it knows.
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
        """Return the first and last entry that a node has lost under a weak policy, once; None: none."""
        known = self._records.get(identity.directory_id)
        if known is None or known.incarnation == identity.incarnation:
            return None
        if identity.durable_index >= known.weak_index:
            return None
        self._records[identity.directory_id] = replace(known, weak_index=identity.durable_index)
        return identity.durable_index + 1, known.weak_index

    def keep_members(self, members: Mapping[str, Member]) -> None:
        """Forget directories that can never count again, by a configuration that is committed."""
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
        """Take records that another node, or an earlier process, has kept.

        True: of those that there are sessions with, one is now known to have forgotten.
        """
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
    """How often a process was started on the directory."""
    return incarnation >> 32
