"""What one connection knows of each transactional producer's requests, to detect delayed ones.

node/machine/producer/kafka_transactions.py describes the rule.
"""

from __future__ import annotations

from typing import Final

_ENTRIES_MAX: Final = 64  # a connection normally serves one producer; a forgotten one only reconnects


class RequestOrder:
    """The highest Raft index that a request on this connection is known to follow."""

    def __init__(self, applied_index: int) -> None:
        """`applied_index` is that of the node when it accepted the connection."""
        self._accepted_at = applied_index
        self._indexes: dict[tuple[str, bool], int] = {}

    def known_index(self, name: str, *, of_offsets: bool) -> int:
        """Return the index that the next command of a transactional id carries."""
        return self._indexes.get((name, of_offsets), self._accepted_at)

    def succeeded(self, name: str, raft_index: int, *, of_offsets: bool) -> None:
        """Record that a request on this connection was applied in an entry."""
        self._indexes.pop((name, of_offsets), None)
        self._indexes[name, of_offsets] = raft_index
        if len(self._indexes) > _ENTRIES_MAX:
            del self._indexes[next(iter(self._indexes))]
