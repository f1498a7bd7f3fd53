"""One consumer process of a group."""

from __future__ import annotations

from typing import NamedTuple

from quorumlog.proto import entry_pb2


class Member(NamedTuple):
    """One consumer in a group. It is immutable, because snapshots that are being written refer to it."""

    member_id: int  # the stamp of its join
    uuid: bytes
    instance_id: str
    client_id: str
    identity: str
    host: str
    topics: tuple[str, ...]
    globs: tuple[str, ...]
    lease_ms: int
    joined_ms: int
    # In a classic group:
    kafka_id: str = ""
    rebalance_ms: int = 0
    metadata: bytes = b""
    assignment: bytes = b""

    @property
    def label(self) -> str:
        """The name that users see."""
        return self.instance_id or f"{self.client_id}@{self.host}"

    @property
    def size(self) -> int:
        """The total length of the member's strings."""
        texts = *self.topics, *self.globs, self.client_id, self.identity, self.host, self.kafka_id
        return sum(map(len, texts)) + len(self.metadata) + len(self.assignment)

    @property
    def subscription(self) -> tuple[tuple[str, ...], tuple[str, ...]]:
        """The subscribed topic names and patterns."""
        return self.topics, self.globs

    @classmethod
    def joining(cls, member_id: int, join: entry_pb2.JoinGroup, joined_ms: int) -> Member:
        """Return the member that a join describes."""
        return cls(
            member_id,
            join.uuid,
            join.instance_id,
            join.client_id,
            join.identity,
            join.host,
            tuple(join.topics),
            tuple(join.globs),
            join.lease_ms,
            joined_ms,
        )

    @classmethod
    def of(cls, state: entry_pb2.GroupMember) -> Member:
        """Return the member that a snapshot describes."""
        return cls(
            state.member_id,
            state.uuid,
            state.instance_id,
            state.client_id,
            state.identity,
            state.host,
            tuple(state.topics),
            tuple(state.globs),
            state.lease_ms,
            state.joined_ms,
            state.kafka_id,
            state.rebalance_ms,
            state.metadata,
            state.assignment,
        )

    def to_state(self) -> entry_pb2.GroupMember:
        """Return the member's snapshot form."""
        return entry_pb2.GroupMember(**self._asdict())
