"""Jobs that wait: their header, and the hidden topics that hold their timers.

A delayed job is a record of its own topic, with the header DELAY_HEADER. The leader reads ahead of each
queue. For a job that is not due, it appends a *timer* to the hidden topic `_later.<group id>.<topic id>`, and
lets the queue's offset pass the job. A timer names its job, and has none of its content. Redriven jobs get
timers too, and so do failed ones if too many wait for a retry.

The partitions of the hidden topic are *lanes*. Lane k >= 1 is a FIFO queue that holds a timer for up to
2^(k-1) seconds. The timer then moves to the lane with the longest wait that fits its remaining delay. Lane 0
holds due timers, while their queue has enough to do. A batch's header has its longest remaining delay, as the
difference between its first and last timestamp fields.

Data from below feature level 8 can have *hidden jobs*, which wait in such lanes themselves, in the topic
`_later.<group id>`. TOPIC_HEADER names their own topic, to which the leader moves them when they are due.
"""

from __future__ import annotations

import re
from collections.abc import Iterable
from typing import Final, NamedTuple, TypeAlias

from quorumlog.proto.stamp import raft_index_of

Headers: TypeAlias = tuple[tuple[str, bytes], ...]

LANES: Final = 17
PARTITIONS: Final = LANES + 1
READY: Final = 0
PREFIX: Final = "_later."
MAX_DELAY_MS: Final = 365 * 86_400_000
LEVEL_7_RETRY_MS: Final = 2**32 - 1  # the longest delay of a retry that all nodes can store below level 8
DELAY_HEADER: Final = "quorumlog-delay"
ATTEMPTS_HEADER: Final = "quorumlog-attempts"  # that had failed before the leader appended the job
QUEUE_HEADERS: Final = DELAY_HEADER, ATTEMPTS_HEADER  # neither a worker nor a dead letter gets these
TOPIC_HEADER: Final = "quorumlog-topic"
EXPIRES_HEADER: Final = "quorumlog-expires"  # milliseconds since 1970; the job expires at that time

_HIDDEN_NAME: Final = re.compile(
    rf"(?<![\w.-]){re.escape(PREFIX)}\d{{4,}}(\.\d+)?(/\d+)?(?![\w-])"
)  # ids >= 4096


class Delay(NamedTuple):
    """The content of DELAY_HEADER: its fields as text, separated by spaces."""

    delay_ms: int  # from the record's append
    topic: str  # so the header has no effect when a program forwards it to another topic
    queue: str = ""  # only this queue gets the job; empty: every queue of the topic

    @property
    def header(self) -> tuple[str, bytes]:
        return DELAY_HEADER, f"{self.delay_ms} {self.topic} {self.queue}".encode()

    @classmethod
    def of(cls, headers: Iterable[tuple[str, bytes]], topic: str) -> Delay | None:
        """Return the delay of a record in `topic`, if it has one. The last header counts."""
        value = dict(headers).get(DELAY_HEADER) or b""
        match value.decode(errors="replace").split(" ", 2):
            case [number, name, queue] if name == topic and number.isdecimal() and len(number) < 20:
                return cls(min(int(number), MAX_DELAY_MS), name, queue)
        return None


def attempts_of(headers: Iterable[tuple[str, bytes]]) -> int:
    """Return the number of a job's attempts that had failed before it was appended."""
    value = dict(headers).get(ATTEMPTS_HEADER) or b""
    return int(value) if value.isdigit() and len(value) < 10 else 0  # a timer has 32 bits for it


def own_topic_of(headers: Iterable[tuple[str, bytes]]) -> str:
    """Return the name of the topic that a hidden job was sent to. A redrive may have added another."""
    return next(
        (value.decode(errors="replace") for name, value in headers if name == TOPIC_HEADER and value), ""
    )


def in_copy(headers: Headers, topic: str, new_name: str, waited_ms: int) -> Headers | None:
    """Return a delayed job's headers for a copy of its topic, with the rest of its delay; else None."""
    if not headers or (delay := Delay.of(headers, topic)) is None:
        return None
    rest = Delay(max(0, delay.delay_ms - max(0, waited_ms)), new_name, delay.queue)
    return (*(each for each in headers if each[0] != DELAY_HEADER), rest.header)


def topic_of(group_id: int) -> str:
    """Return the name of the hidden topic that holds a queue's hidden jobs."""
    return f"{PREFIX}{group_id}"


def timer_topic_of(group_id: int, topic_id: int) -> str:
    """Return the name of the hidden topic that holds a queue's timers for one topic."""
    return f"{PREFIX}{group_id}.{topic_id}"


def queue_of(name: str, topic_id: int, partitions: int) -> int | None:
    """Return the id of the queue that a hidden topic belongs to; None for a user's topic of any name."""
    if not name.startswith(PREFIX) or partitions != PARTITIONS:
        return None
    number, dot, source = name.removeprefix(PREFIX).partition(".")
    if not number.isdecimal() or (dot and not (source.isdecimal() and int(source) < topic_id)):
        return None
    # All ids derive from Raft indexes, and a queue is created before its topic.
    return int(number) if 0 < raft_index_of(int(number)) < topic_id else None


def without_hidden_names(message: str) -> str:
    """Return a message for users, who know no hidden topic, with words in place of such names and lanes."""
    return _HIDDEN_NAME.sub("(delayed jobs)", message)


def lane_of(wait_ms: int) -> int:
    """Return the lane for a timer that is due in `wait_ms`."""
    return READY if wait_ms <= 0 else min(max(wait_ms // 1000, 1).bit_length(), LANES)


def stay_ms(lane: int, wait_ms: int) -> int:
    """Return how long a timer that is due in `wait_ms` stays in a lane."""
    return 0 if lane == READY else min(wait_ms, 1000 << (lane - 1))
