"""The headers of a dead letter: where its record was, and why it failed. Values are UTF-8 text.

Queues and process() append them to the record's own headers.
"""

from __future__ import annotations

from collections.abc import Iterable
from contextlib import suppress
from typing import Final, NamedTuple

PREFIX: Final = "quorumlog-dead-"
REASON_HEADER: Final = PREFIX + "reason"
ATTEMPTS_HEADER: Final = PREFIX + "attempts"
GROUP_HEADER: Final = PREFIX + "group"
TOPIC_HEADER: Final = PREFIX + "topic"
PARTITION_HEADER: Final = PREFIX + "partition"
OFFSET_HEADER: Final = PREFIX + "offset"
UNREAD_HEADER: Final = PREFIX + "unread"  # set only if the record's content is missing; gives the reason

# process() writes these headers under a second name as well, which released programs read.
OLD_NAMES: Final = {
    TOPIC_HEADER: "dead.topic",
    PARTITION_HEADER: "dead.partition",
    OFFSET_HEADER: "dead.offset",
    REASON_HEADER: "dead.reason",
}


def not_a_queue(group: str) -> str:
    """Say why the dead letters of another kind of group can be neither listed nor redriven."""
    return (
        f"group {group} is not a queue, so the cluster does not track its dead letters; "
        "for those of process(), consume its dead_letters topic, and send them again to retry them"
    )


class Origin(NamedTuple):
    """The group that made a dead letter, and the position of its record. That is -1 if it had none."""

    group: str
    topic: str
    partition: int
    offset: int

    @classmethod
    def of(cls, headers: Iterable[tuple[str, bytes]]) -> Origin | None:
        """Return what a record's last such headers say, or None if it is no dead letter."""
        values = dict(headers)
        with suppress(KeyError, ValueError):
            group, topic = values[GROUP_HEADER].decode(), values[TOPIC_HEADER].decode()
            return cls(group, topic, int(values[PARTITION_HEADER]), int(values[OFFSET_HEADER]))
        return None


def progress_group_of(queue: str) -> str:
    """Return the name of the queue whose jobs are the dead letters of `queue`. A redrive completes them."""
    return f"{queue}.redrive"


def dead_letter_headers(
    *, group: str, topic: str, partition: int, offset: int, attempts: int, reason: str
) -> tuple[tuple[str, bytes], ...]:
    """Return the headers for a record that a group dead-letters after `attempts` attempts."""
    values = {
        REASON_HEADER: reason,
        ATTEMPTS_HEADER: attempts,
        GROUP_HEADER: group,
        TOPIC_HEADER: topic,
        PARTITION_HEADER: partition,
        OFFSET_HEADER: offset,
    }
    return tuple((name, str(value).encode(errors="backslashreplace")) for name, value in values.items())
