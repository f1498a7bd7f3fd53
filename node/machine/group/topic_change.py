"""The deletion or growth of a topic, as it affects each group that reads it."""

from __future__ import annotations

from typing import NamedTuple


class TopicChange(NamedTuple):
    """The deletion or growth of a topic, as it affects the groups that read it.

    It carries its entry's stamp and time, so the result does not depend on when a group applies it.
    """

    topic_id: int
    partitions: int  # the new count; 0 for a deleted topic
    stamp: int
    time_ms: int
