"""Decides whether a cluster may delete objects. It does no I/O.

An *epoch* lasts while at least one member keeps running. Each process has a random run id, which exists only
in its memory and in the manifests. A leader that finds its own or a peer's in a manifest continues that
epoch. Otherwise the disks may be a copy, or rolled back, and a new epoch begins without ownership.
"""

from __future__ import annotations

from typing import NamedTuple

from quorumlog.proto import entry_pb2


class Ownership(NamedTuple):
    """A cluster's standing in its folder of the bucket. entry.proto describes the fields."""

    epoch: bytes
    runs: tuple[str, ...]
    first_index: int
    is_owner: bool
    is_disputed: bool
    quiet_since_ms: int
    waiting_since_ms: int

    @classmethod
    def of(cls, message: entry_pb2.Ownership) -> Ownership:
        """Decode the ownership in a manifest."""
        return cls(*(getattr(message, name) for name in cls._fields))._replace(runs=tuple(message.runs))

    @classmethod
    def after_start(cls, epoch: bytes, first_index: int, now_ms: int, before: Ownership | None) -> Ownership:
        """Begin an epoch. `before` is the previous one, if the log continues it and nobody else has run."""
        waiting_since_ms = now_ms if before is None or before.is_owner else before.waiting_since_ms
        return cls(
            epoch, (), first_index, False, bool(before and before.is_disputed), now_ms, waiting_since_ms
        )

    def continues(self, other: Ownership) -> bool:
        """Return whether `other` is of the same running cluster, and reports no newer dispute."""
        is_same = other.epoch == self.epoch or not set(other.runs).isdisjoint(self.runs)
        return is_same and not (other.is_disputed and other.quiet_since_ms > self.quiet_since_ms)

    def disputed(self, now_ms: int) -> Ownership:
        """Return the ownership after a sign of another cluster."""
        return self._replace(is_owner=False, is_disputed=True, quiet_since_ms=now_ms, waiting_since_ms=now_ms)

    def adopted(self) -> Ownership:
        """Return the ownership after an adoption."""
        return self._replace(is_owner=True, is_disputed=False)

    def at(self, now_ms: int, grace_ms: int) -> Ownership:
        """Return the ownership at a later time, or after the clock was set back. 0 is an unknown time."""
        if self.is_owner or not now_ms:
            return self
        if self.quiet_since_ms + grace_ms <= now_ms:
            return self.adopted()
        quiet_ms, waiting_ms = min(self.quiet_since_ms, now_ms), min(self.waiting_since_ms, now_ms)
        return self._replace(quiet_since_ms=quiet_ms, waiting_since_ms=waiting_ms)

    def may_delete(self, created_index: int, released_ms: int | None, quiet_until_ms: int) -> bool:
        """Return whether an unlisted object may be deleted.

        It was uploaded after the entry `created_index`. `released_ms` is None unless it is in the ledger.
        `quiet_until_ms` is one grace period ago: what was released before then has waited for another
        cluster that long, so even a cluster that restarts every day deletes it.
        """
        if self.is_owner or self.is_disputed or released_ms is None:
            return self.is_owner
        return created_index >= self.first_index or max(released_ms, self.waiting_since_ms) <= quiet_until_ms
