"""GroupOptions: the consumer group options of a consumer."""

from __future__ import annotations

import inspect
import logging
from collections.abc import Awaitable, Callable, Mapping, Sequence
from dataclasses import dataclass
from typing import Any, Final, Literal, NamedTuple, Protocol, TypeAlias, get_args

from quorumlog.client.base import errors
from quorumlog.client.base.arguments import callback, text
from quorumlog.client.base.options import check_numbers
from quorumlog.client.base.topic_partition import TopicPartition
from quorumlog.client.consumer.cursor import OnGap
from quorumlog.client.consumer.group.subscription import TopicChoice, check_choice
from quorumlog.client.consumer.starts import EARLIEST, LATEST, StartAt
from quorumlog.proto import entry_pb2


class Claim(NamedTuple):
    """A newly assigned partition, as passed to an offset store."""

    fence: int  # a fencing token, which increases with each owner
    offset: int  # the group's committed offset
    source: str  # identifies the topic, so that a recreated one starts afresh


class OffsetStore(Protocol):
    """An external store for a group's offsets, such as the application's SQL database."""

    def claim(self, group: str, claims: Mapping[TopicPartition, Claim]) -> Any:
        """Store the fences of newly assigned partitions, and return the offset to resume at in each.

        An implementation may be a coroutine function. It must raise GroupFenced if a newer fence is already
        stored. After any other exception, the consumer calls it again.
        """


log = logging.getLogger("quorumlog.client")

OnPartitions: TypeAlias = Callable[[list[TopicPartition]], Awaitable[None] | None]
Commit: TypeAlias = Literal["after", "manual", "before"]

_AUTO_COMMIT: Final[dict[str, Commit]] = {"true": "after", "false": "manual"}  # Kafka's enable_auto_commit


@dataclass(frozen=True, slots=True)
class GroupOptions:
    """The group options of AsyncClient.consumer(). Raises UnknownOption."""

    group: str
    topics: Sequence[TopicChoice]
    instance_id: str = ""
    commit: Commit = "after"
    commit_interval_ms: int = 5_000
    session_timeout_ms: int = 30_000
    on_assigned: OnPartitions | None = None
    on_revoked: OnPartitions | None = None
    on_lost: OnPartitions | None = None
    on_gap: OnGap | None = None
    offsets: OffsetStore | None = None

    def __post_init__(self) -> None:
        text("group", self.group)
        text("instance_id", self.instance_id)
        if not self.topics:
            raise errors.UnknownOption(
                "group: requires at least one topic: client.consumer('orders', group='billing')"
            )
        for topic in self.topics:
            check_choice(topic)
        if isinstance(self.commit, str | bool) and str(self.commit).lower() in _AUTO_COMMIT:
            object.__setattr__(self, "commit", _AUTO_COMMIT[str(self.commit).lower()])
        if self.commit not in get_args(Commit):
            expected = ", ".join(get_args(Commit))
            raise errors.UnknownOption(f"commit: expected one of {expected}, got {self.commit!r}")
        check_numbers(self, {"commit_interval_ms": 1, "session_timeout_ms": 1_000})
        for name in ("on_assigned", "on_revoked", "on_lost", "on_gap"):
            callback(name, getattr(self, name))
        if inspect.iscoroutinefunction(self.on_gap):
            raise errors.WrongType("on_gap: expected a plain function, because it is not awaited")

    def describe_gap(self, partition: TopicPartition, first: int, after: int) -> str:
        """Return the message for records that were deleted before the group read them."""
        place = f"{partition.topic}/{partition.partition}"
        return (
            f"group {self.group}: {place}: offsets {first} to {after - 1} were deleted before they were read"
        )

    def report_gap(self, partition: TopicPartition, first: int, after: int) -> None:
        """Log a warning and call `on_gap` for records that were deleted before the group read them."""
        log.warning("%s", self.describe_gap(partition, first, after))
        if self.on_gap is not None:
            try:
                self.on_gap(partition, first, after)
            except Exception:
                log.exception("the consumer's on_gap callback raised an exception")


def start_settings(start: StartAt) -> entry_pb2.GroupSettings:
    """Return the settings of a new group that begins at `start`. Raises UnknownOption."""
    if start == EARLIEST:
        return entry_pb2.GroupSettings()
    if start == LATEST:
        return entry_pb2.GroupSettings(latest=True)
    if start.append_time_ms is None:
        raise errors.UnknownOption("start: with a group, expected 'earliest', 'latest' or a time")
    return entry_pb2.GroupSettings(start_time_ms=start.append_time_ms)
