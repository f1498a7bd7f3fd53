"""Decides when a snapshot is taken, and captures the state for it."""

from __future__ import annotations

from collections.abc import Sequence
from typing import NamedTuple

from quorumlog.node.machine.part import Saved
from quorumlog.proto import entry_pb2


class _Frozen(NamedTuple):
    head: entry_pb2.StateSnapshot  # the fields that belong to no part
    parts: Sequence[Saved]


class SnapshotCapture:
    """The state as of one entry, frozen on the event loop and encoded in another thread.

    With 20,000 partitions and 30,000 producer streams, encoding takes half a second, which is too long for
    the loop that handles heartbeats. A capture therefore shares immutable objects with the machine (a stream,
    a producer's bytes), and copies the rest.

    The bytes are the same on every node, whatever the machine has applied meanwhile.
    """

    def __init__(self, head: entry_pb2.StateSnapshot, parts: Sequence[Saved]) -> None:
        """`head` is the snapshot without the parts' fields."""
        # Replaced by the encoded bytes in one step, because two threads may encode at the same time.
        self._content: _Frozen | bytes = _Frozen(head, parts)

    @property
    def is_encoded(self) -> bool:
        """Whether the snapshot has been encoded."""
        return isinstance(self._content, bytes)

    def to_bytes(self) -> bytes:
        """Return the StateSnapshot's bytes, in any thread."""
        content = self._content
        if isinstance(content, _Frozen):
            content = self._content = _encoded(content)
        return content


def _encoded(frozen: _Frozen) -> bytes:
    snapshot = entry_pb2.StateSnapshot()
    snapshot.CopyFrom(frozen.head)
    fragments = [fragment for write in frozen.parts for fragment in write(snapshot)]
    return b"".join([snapshot.SerializeToString(deterministic=True), *fragments])
