"""QueueOptions: the options of a queue worker, and how they are applied to an existing group."""

from __future__ import annotations

import logging
import shlex
from collections.abc import Callable, Sequence
from contextlib import suppress
from dataclasses import dataclass
from typing import Any, Final

from quorumlog.client.base import errors
from quorumlog.client.base.arguments import callback, topic_name, whole_number
from quorumlog.client.base.options import check_numbers
from quorumlog.client.connection.connection import Connection
from quorumlog.client.consumer.cursor import OnGap
from quorumlog.client.consumer.group.options import GroupOptions, start_settings
from quorumlog.client.consumer.group.subscription import TopicChoice
from quorumlog.client.consumer.starts import Start, parse_start
from quorumlog.proto import entry_pb2, service_pb2
from quorumlog.proto.protocol import MAX_ATTEMPTS

_LOOK_MS: Final = 1_000  # between two checks for acknowledgements and extensions that were not sent
CONCURRENCY_MAX: Final = 500  # half of the jobs that a consumer may have in flight

log = logging.getLogger("quorumlog.client")

pb = service_pb2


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
    on_gap: OnGap | None = None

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
            on_gap=self.on_gap,
        )

    @property
    def join(self) -> service_pb2.MemberJoin:
        """The join request, with the queue's settings in case this worker creates it."""
        settings = start_settings(parse_start(self.start))
        settings.max_attempts = self.max_attempts or 0
        return service_pb2.MemberJoin(
            kind=entry_pb2.GROUP_QUEUE, settings=settings, dead_letters=self.dead_letters or ""
        )


async def apply_settings(connection: Connection, options: QueueOptions) -> bool:
    """Store a worker's options in its queue's settings where those are unset, and warn about conflicts.

    Returns False if the group does not exist. Raises UnknownTopic for the dead-letter topic, Unavailable.
    """
    wanted = options.join.settings
    if not wanted.ByteSize() and options.dead_letters is None:
        return True
    try:
        asked = pb.DescribeGroupRequest(group=options.group, consistency=pb.CONSISTENCY_LINEARIZABLE)
        group = await connection.call(asked)
    except errors.UnknownGroup:
        return False
    except errors.PermissionDenied:  # it may only send
        return True
    if group.kind != entry_pb2.GROUP_QUEUE:  # the next request is refused, and says why
        return True
    change = pb.ConfigureGroupRequest(group=options.group, kind=group.kind, settings=group.settings)
    if not group.settings.WhichOneof("start") and not _has_begun(group):
        change.settings.MergeFrom(wanted)
    change.settings.max_attempts = group.settings.max_attempts or wanted.max_attempts
    if options.dead_letters and not group.settings.dead_letters:
        change.dead_letters = options.dead_letters
    if change.settings != group.settings or change.dead_letters:
        with suppress(errors.PermissionDenied):  # this needs the admin role
            connection.observe_token((await connection.call(change, write=True)).token)
            group.settings.CopyFrom(change.settings)
            group.dead_letters = change.dead_letters or group.dead_letters
    _warn_of_differences(options, group)
    return True


def _has_begun(group: service_pb2.DescribeGroupResponse) -> bool:
    """Return whether a worker has ever joined the queue, which fixes the queue's start position."""
    kinds = {each.kind for each in group.events}  # a sender of delayed jobs also adds partitions
    return bool(group.members or (group.partitions and ("joined" in kinds or "created" not in kinds)))


def _warn_of_differences(options: QueueOptions, group: service_pb2.DescribeGroupResponse) -> None:
    for name, asked, actual in (
        ("max_attempts", options.max_attempts, group.settings.max_attempts or MAX_ATTEMPTS),
        ("dead_letters", options.dead_letters, group.dead_letters),
    ):
        if asked is not None and asked != actual:
            flag = "--" + name.replace("_", "-")
            log.warning(
                "queue %s: %s=%r is ignored, because the queue is already set to %r; to change it, run: %s",
                options.group,
                name,
                asked,
                actual,
                shlex.join(["quorumlog", "group", "set", options.group, flag, str(asked)]),
            )
