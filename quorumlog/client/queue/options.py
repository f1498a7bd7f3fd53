"""QueueOptions: the options of a queue worker."""

from __future__ import annotations

from collections.abc import Callable, Sequence
from dataclasses import dataclass
from typing import Any, Final

from quorumlog.client.base import errors
from quorumlog.client.base.arguments import callback, topic_name, whole_number
from quorumlog.client.base.options import check_numbers
from quorumlog.client.consumer.group.options import GroupOptions, start_settings
from quorumlog.client.consumer.group.subscription import TopicChoice
from quorumlog.client.consumer.starts import Start, parse_start
from quorumlog.proto import entry_pb2, service_pb2

_LOOK_MS: Final = 1_000  # between two checks for prefetched jobs that have waited too long
CONCURRENCY_MAX: Final = 500  # half of the jobs that a consumer may have in flight


@dataclass(frozen=True, slots=True)
class QueueOptions:
    """The options of AsyncClient.queue(). Raises UnknownOption."""

    group: str
    topics: Sequence[TopicChoice]
    concurrency: int = 1
    start: Start = "earliest"
    max_attempts: int | None = None
    dead_letters: str | None = None
    session_timeout_ms: int = 30_000
    idle_ms: int | None = None
    key_deserializer: Callable[[bytes], Any] | None = None
    value_deserializer: Callable[[bytes], Any] | None = None

    def __post_init__(self) -> None:
        if not self.topics:
            raise errors.UnknownOption(
                "queue: requires at least one topic: client.queue('jobs', group='mail')"
            )
        whole_number("concurrency", self.concurrency, 1, CONCURRENCY_MAX)
        if self.max_attempts is not None:
            whole_number("max_attempts", self.max_attempts, 1, 1_000)
        if self.dead_letters is not None:
            topic_name(self.dead_letters)
        if self.idle_ms is not None:
            check_numbers(self, {"idle_ms": 1})
        for name in ("key_deserializer", "value_deserializer"):
            callback(name, getattr(self, name))

    @property
    def in_group(self) -> GroupOptions:
        """The options for the worker's group membership."""
        return GroupOptions(
            self.group,
            self.topics,
            commit_interval_ms=_LOOK_MS,
            session_timeout_ms=self.session_timeout_ms,
        )

    @property
    def join(self) -> service_pb2.MemberJoin:
        """The join request, with the queue's settings in case this worker creates it."""
        settings = start_settings(parse_start(self.start))
        settings.max_attempts = self.max_attempts or 0
        return service_pb2.MemberJoin(
            kind=entry_pb2.GROUP_QUEUE, settings=settings, dead_letters=self.dead_letters or ""
        )
