"""The cluster's membership as the log records it, and which nodes count towards majorities. No I/O.

A configuration is a MEMBERSHIP entry. It takes effect when it is appended, and is undone if it is truncated.
Changes affect one node at a time, so the majorities of consecutive configurations overlap.

A node that lost its disk has forgotten its votes and acknowledgements, and must not vote as if it had not. So
the membership records the id of each member's data directory. A node with a new directory may vote only if:

- The cluster is bootstrapping: the directories of all configured nodes are empty.
- It has the committed entry that records its directory id, and so all earlier committed entries too.
- Its own log lists it as a learner. It may already have been promoted without knowing, and be needed for a
  majority. A candidate counts that vote only if the candidate's log contains the promotion.
"""

from __future__ import annotations

from collections.abc import Iterable, Mapping
from dataclasses import dataclass
from functools import cached_property
from typing import Final

from quorumlog.proto.entry_pb2 import Member, Membership
from quorumlog.raft.base.peer_identity import PeerIdentity

MEMBERS_MAX: Final = 32  # learners included; far more than is useful


@dataclass(frozen=True)
class Configuration:
    """The cluster's members, as one membership entry of the Raft log lists them."""

    index: int  # raft index of the entry; 0: of the configuration file
    members: Mapping[str, Member]  # by node id, ascending
    next_number: int = 1  # of the next member that is added: no number is used twice

    @cached_property
    def voters(self) -> frozenset[str]:
        """The ids of the voting members."""
        return frozenset(name for name, member in self.members.items() if not member.learner)

    @property
    def is_settled(self) -> bool:
        """Whether every member is a voter whose data directory id is recorded."""
        return all(each.directory_id and not each.learner for each in self.members.values())

    def with_member(self, member: Member) -> dict[str, Member]:
        """The members with one added or replaced."""
        return {**self.members, member.node_id: member}

    def without(self, node_id: str) -> dict[str, Member]:
        """The members with one removed."""
        return {name: member for name, member in self.members.items() if name != node_id}

    def why_not(self, node_id: str, directory_id: bytes) -> str | None:
        """Return why a peer with that id and directory is not a member; None if it is."""
        member = self.members.get(node_id)
        if member is None:
            return f"{node_id!r} is not a member of this cluster: add it with `quorumlog cluster add`"
        if member.directory_id and member.directory_id != directory_id:
            return (
                f"the data directory of {node_id!r} is not the one it joined with, so the node may have lost "
                f"its votes; remove {node_id!r} from the cluster and add it again"
            )
        return None


class Members:
    """Tracks the cluster's last committed membership, and any uncommitted ones after it in the log.

    - `current` is the newest membership, committed or not.
    - `first` is the payload of the cluster's very first membership entry; empty if the log does not have it.
    """

    def __init__(self, initial: Mapping[str, str]) -> None:
        """Start with the configured peers as voters. `initial` maps their node ids to peer addresses."""
        self._initial = Configuration(
            0,
            _numbered([Member(node_id=name, peer_address=initial[name]) for name in sorted(initial)]),
            len(initial) + 1,
        )
        self._configurations = [self._initial]
        self.current = self._initial
        self.first = b""

    @property
    def addresses(self) -> dict[str, str]:
        """The peer address of every current or recent member, from the newest membership that has it."""
        return {
            name: member.peer_address
            for configuration in self._configurations
            for name, member in configuration.members.items()
        }

    def restore(self, base: int, state: bytes) -> None:
        """Start from the membership of the snapshot at `base`; if that is empty, from the configured one."""
        self.current = decode(base - 1, state) if state else self._initial
        self._configurations = [self.current]
        self.first = b""

    def appended(self, index: int, payload: bytes) -> None:
        """Put the membership in a new entry into effect."""
        assert index > self.current.index, f"membership entry {index} must come after {self.current.index}"
        if self.current is self._initial:
            self.first = payload
        self.current = decode(index, payload)
        self._configurations.append(self.current)

    def truncated_from(self, index: int) -> None:
        """Discard the memberships in the entries from `index` on."""
        while self._configurations[-1].index >= index and len(self._configurations) > 1:
            self._configurations.pop()
        self.current = self._configurations[-1]
        if self.current is self._initial:
            self.first = b""
        assert self.current.index < index, f"cannot truncate committed membership entry {self.current.index}"

    def forget_before(self, commit_index: int) -> None:
        """Discard the memberships older than the newest committed one; no truncation can restore them."""
        while len(self._configurations) > 1 and self._configurations[1].index <= commit_index:
            del self._configurations[0]

    def is_voter(self, node_id: str) -> bool:
        """Return whether the node is a voter in the current membership."""
        member = self.current.members.get(node_id)
        return member is not None and not member.learner

    def is_learner(self, node_id: str) -> bool:
        """Return whether the node is a learner in the current membership."""
        member = self.current.members.get(node_id)
        return member is not None and member.learner

    def is_settled_voter(self, node_id: str, directory_id: bytes) -> bool:
        """Return whether the node is a voter on this data directory, and its promotion is committed."""
        kept = [each.members[node_id] for each in self._configurations if node_id in each.members]
        is_bound = self.is_voter(node_id) and kept[-1].directory_id == directory_id
        return is_bound and not any(member.learner for member in kept)

    def binds(self, node_id: str, directory_id: bytes, commit_index: int) -> bool:
        """Return whether the membership has registered this data directory for the voter `node_id`."""
        bound_since: Configuration | None = None
        for configuration in reversed(self._configurations):
            member = configuration.members.get(node_id)
            if member is not None and not member.learner and member.directory_id == directory_id:
                bound_since = configuration
                continue
            if bound_since is not None and member is not None and member.learner:
                return True  # promoted
            break
        else:
            return bound_since is not None  # as far back as is kept, and that is committed
        return bound_since is not None and bound_since.index <= commit_index

    def why_not(
        self, node_id: str, identity: PeerIdentity, commit_index: int, *, leads: bool = False
    ) -> str | None:
        """Return why a peer's connection must be rejected because it is not a member, or None.

        A peer is accepted if the committed membership or a later one lists it. A follower also accepts a peer
        that reports a membership entry beyond the follower's commit index: the peer may just have been added.
        """
        if identity.configuration > commit_index and not leads:
            return None
        reason: str | None = None
        for configuration in reversed(self._configurations):
            why = configuration.why_not(node_id, identity.directory_id)
            if why is None:
                return None
            reason = reason or why
            if configuration.index <= commit_index:
                break
        return reason


def encode(members: Iterable[Member], next_number: int = 1) -> bytes:
    """Serialize a membership entry. `next_number` is the lowest member number that was never assigned."""
    ordered = sorted(members, key=lambda member: member.node_id)
    next_number = max([next_number, *(member.number + 1 for member in ordered)])
    return Membership(members=ordered, next_number=next_number).SerializeToString(deterministic=True)


def decode(index: int, payload: bytes) -> Configuration:
    """Parse a membership entry. If its older format lacks the members' numeric ids, assign them in order."""
    membership = Membership.FromString(payload)
    if not membership.next_number:
        return Configuration(index, _numbered(membership.members), len(membership.members) + 1)
    members = {member.node_id: member for member in membership.members}
    return Configuration(index, members, membership.next_number)


def with_directory(member: Member, directory_id: bytes) -> Member:
    """Return a copy of `member` as a voter with this data directory id."""
    return Member(
        node_id=member.node_id,
        peer_address=member.peer_address,
        directory_id=directory_id,
        number=member.number,
    )


def _numbered(members: Iterable[Member]) -> dict[str, Member]:
    numbered = {}
    for number, member in enumerate(members, 1):
        numbered[member.node_id] = Member()
        numbered[member.node_id].CopyFrom(member)
        numbered[member.node_id].number = number
    return numbered
