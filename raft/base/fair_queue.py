"""A queue that serves its clients round-robin, so that one client's backlog does not delay the others."""

from __future__ import annotations

from collections import deque
from collections.abc import Iterable, Iterator
from typing import Generic, Protocol, TypeVar


class Item(Protocol):
    """Anything that a FairQueue can hold: it only needs a size."""

    size: int  # in bytes


_Item = TypeVar("_Item", bound=Item)


class FairQueue(Generic[_Item]):
    """Keeps one FIFO queue per client (`owner`), and serves them round-robin.

    It moves to the next client after `turn_bytes`, or when a queue is empty. The owner "" has priority.
    """

    def __init__(self, turn_bytes: int) -> None:
        self.size = 0  # bytes of all items
        self._turn_bytes = turn_bytes
        self._left = turn_bytes  # of the present turn
        self.count = 0
        self._queues: dict[str, deque[_Item]] = {}  # in the order of their turns; none is empty
        self._sizes: dict[str, int] = {}

    def __len__(self) -> int:
        return self.count

    def __iter__(self) -> Iterator[_Item]:
        """Yield all items, owner by owner."""
        for queue in self._queues.values():
            yield from queue

    def of(self, owner: str) -> Iterable[_Item]:
        """Return an owner's items, in their order."""
        return self._queues.get(owner, ())

    def held_by(self, owner: str) -> int:
        """Return how many bytes an owner has in the queue."""
        return self._sizes.get(owner, 0)

    def append(self, owner: str, item: _Item) -> None:
        """Add an item to the end of its owner's queue."""
        queue = self._queues.get(owner)
        if queue is None:
            queue = self._queues[owner] = deque()
        queue.append(item)
        self._sizes[owner] = self._sizes.get(owner, 0) + item.size
        self.size += item.size
        self.count += 1

    @property
    def first(self) -> _Item:
        """The item that pop() removes next."""
        return self._queues[self._next_owner()][0]

    def pop(self) -> _Item:
        """Remove and return the next item."""
        owner = self._next_owner()
        queue = self._queues[owner]
        item = queue.popleft()
        self._sizes[owner] -= item.size
        self.size -= item.size
        self.count -= 1
        if owner:
            self._left -= item.size
        if not queue:
            del self._queues[owner], self._sizes[owner]
            self._left = self._turn_bytes if owner else self._left
        elif owner and self._left <= 0 and len(self._queues) > 1:
            self._queues[owner] = self._queues.pop(owner)  # behind the others
            self._left = self._turn_bytes
        return item

    def _next_owner(self) -> str:
        return "" if "" in self._queues else next(iter(self._queues))
