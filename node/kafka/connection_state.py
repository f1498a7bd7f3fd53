"""How a Kafka connection ends.

A client with acks=0 may disconnect right after its last write, so its connection is drained: the requests
that have arrived still run. That does not happen after the node has dropped it.
"""

from __future__ import annotations

from enum import Enum, auto
from typing import Final


class State(Enum):
    """The stage of a connection's life."""

    OPEN = auto()
    HALF_CLOSED = auto()  # the node is stopping: it still reads, but sends nothing
    DROPPED = auto()  # the node has closed it, and the transport has yet to report that
    DRAINING = auto()  # the client has left, and its buffered requests run
    ENDED = auto()  # it holds no resources


class Event(Enum):
    """What happens to a connection."""

    HALF_CLOSE = auto()
    DROP = auto()
    LOST_WITH_WRITES = auto()  # the transport is closed, and requests with acks=0 may be buffered
    FINISHED = auto()  # the transport is closed, and nothing is left to run


# Any other event leaves the state unchanged.
TRANSITIONS: Final = {
    (State.OPEN, Event.HALF_CLOSE): State.HALF_CLOSED,
    (State.OPEN, Event.DROP): State.DROPPED,
    (State.OPEN, Event.LOST_WITH_WRITES): State.DRAINING,
    (State.OPEN, Event.FINISHED): State.ENDED,
    (State.HALF_CLOSED, Event.DROP): State.DROPPED,
    (State.HALF_CLOSED, Event.LOST_WITH_WRITES): State.DRAINING,
    (State.HALF_CLOSED, Event.FINISHED): State.ENDED,
    (State.DROPPED, Event.LOST_WITH_WRITES): State.ENDED,
    (State.DROPPED, Event.FINISHED): State.ENDED,
    (State.DRAINING, Event.DROP): State.ENDED,
    (State.DRAINING, Event.FINISHED): State.ENDED,
}
