"""Applies the arguments of queue() to a group that already exists."""

from __future__ import annotations

import logging
import shlex
from contextlib import suppress

from quorumlog.client.base import errors
from quorumlog.client.connection.connection import Connection
from quorumlog.client.queue.options import QueueOptions
from quorumlog.proto import entry_pb2, service_pb2
from quorumlog.proto.protocol import MAX_ATTEMPTS

log = logging.getLogger("quorumlog.client")

pb = service_pb2


async def apply_settings(connection: Connection, options: QueueOptions) -> bool:
    """Apply the settings that the group has never set, and warn about any that differ.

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
            connection.saw((await connection.call(change, write=True)).token)
            group.settings.CopyFrom(change.settings)
            group.dead_letters = change.dead_letters or group.dead_letters
    _warn_of_differences(options, group)
    return True


def _has_begun(group: service_pb2.DescribeGroupResponse) -> bool:
    """Return whether a worker has ever joined, after which `start` no longer applies."""
    return bool(group.members or group.partitions)


def _warn_of_differences(options: QueueOptions, group: service_pb2.DescribeGroupResponse) -> None:
    for name, asked, actual in (
        ("max_attempts", options.max_attempts, group.settings.max_attempts or MAX_ATTEMPTS),
        ("dead_letters", options.dead_letters, group.dead_letters),
    ):
        if asked is not None and asked != actual:
            flag = "--" + name.replace("_", "-")
            log.warning(
                "queue %s: %s=%r is ignored, because the group has %r; to change it, run: %s",
                options.group,
                name,
                asked,
                actual,
                shlex.join(["quorumlog", "group", "set", options.group, flag, str(asked)]),
            )
