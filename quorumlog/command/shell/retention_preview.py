"""Counts the records that a new retention limit would delete, so that the user can confirm it."""

from __future__ import annotations

import time
from collections.abc import Callable, Coroutine
from typing import TYPE_CHECKING, Any

from quorumlog.command.shell.confirmation import declined
from quorumlog.command.shell.connection import client_of, run
from quorumlog.command.shell.options import Options
from quorumlog.command.terminal.output import pluralize, print_stderr

if TYPE_CHECKING:
    from quorumlog.client.admin.describe import Topic
    from quorumlog.client.aio import AsyncClient

# The size limit also counts the indexes: about this much for an entry with one batch, and per record.
_ENTRY_BYTES = 96
_RECORD_BYTES = 4


def declined_loss(options: Options, loss: Callable[[AsyncClient], Coroutine[Any, Any, str]]) -> int | None:
    """Ask before a change deletes records. Return the exit code if declined, else None."""
    from quorumlog.client.base.errors import PermissionDenied

    async def preview() -> int:
        async with client_of(options) as client:
            try:
                text = await loss(client)
            except PermissionDenied:
                text = "this change may delete records; you lack the permission to count them"
        if text:
            print_stderr(text)
        return bool(text)

    if options.yes or not run(preview):
        return None
    return declined(options, "deleting records", "apply the change")


async def topic_loss(client: AsyncClient, topic: Topic, config: dict[str, Any]) -> str:
    """Describe what these topic settings would delete now; "" if nothing."""
    from quorumlog.client.admin.topic_limits import TopicLimits
    from quorumlog.proto.entry_pb2 import CLEANUP_COMPACT

    limits = TopicLimits().with_config(config).to_message()
    name = topic.name
    is_compacted = (
        limits.cleanup == CLEANUP_COMPACT if limits.HasField("cleanup") else topic.cleanup == "compact"
    )
    own_age_ms = limits.retention_ms if limits.HasField("retention_ms") else topic.retention_ms
    # The limits of the whole log begin to apply if the topic loses what has exempted it.
    is_endless = is_compacted or config.get("retention.ms") == -1
    is_exposed = not (is_endless or own_age_ms) and (topic.cleanup == "compact" or topic.retention_ms > 0)
    age_ms = await _log_age_ms(client) if is_exposed else limits.retention_ms
    expired = await _expired(client, topic, age_ms)
    measures = await client.measure_topic(name) if limits.retention_bytes else ()
    sizes = {each.partition: each.bytes for each in measures}
    exact = count = 0
    for each in topic.partitions:
        excess = each.records - limits.retention_records if limits.retention_records else 0
        certain = max(0, excess, expired.get(each.partition, 0))
        exact += certain
        count += max(certain, _beyond(each.records, sizes.get(each.partition, 0), limits.retention_bytes))
    total, lines = pluralize(topic.records, "record"), []
    if count:
        bound = "up to about " if count > exact else "up to " if topic.cleanup == "compact" else ""
        lines.append(f"{name}: this limit deletes {bound}{count:,} of {total}")
    if limits.cleanup == CLEANUP_COMPACT and topic.cleanup != "compact" and topic.records:
        lines.append(f"{name}: compaction deletes all but the newest record of each key, out of {total}")
    return "\n".join(lines)


async def cluster_loss(client: AsyncClient, key: str, value: str) -> str:
    """Describe what this value of log.retention_age or log.retention_bytes would delete; "" if nothing."""
    from quorumlog.proto.units import duration_us, size_bytes

    topics = [each for each in await client.list_topics() if each.cleanup != "compact" and each.records]
    if not topics:
        return ""
    if value == "default":
        return f"{key} reverts to each node's configured value, which may delete records if it is lower"
    is_age = key == "log.retention_age"
    try:
        limit = duration_us(value) // 1000 if is_age else size_bytes(value)
    except ValueError:  # "none", or a value that the node rejects
        return ""
    total = sum(each.records for each in topics)
    if is_age:
        aging = [each for each in topics if not (each.retention_ms or each.endless_retention)]
        count = sum([sum((await _expired(client, each, limit)).values()) for each in aging])
    else:
        nodes = (await client.status()).nodes
        size = max(each.log_bytes + _ENTRY_BYTES * (each.log_end - each.log_start) for each in nodes)
        size += sum(each.archived.bytes for each in topics if each.archived) + _RECORD_BYTES * total
        count = _beyond(total, size, limit)
    bound = "up to" if is_age else "up to about"  # only whole segments are deleted
    return (
        f"this limit deletes {bound} {count:,} of {pluralize(total, 'record')} in all topics" if count else ""
    )


async def _log_age_ms(client: AsyncClient) -> int:
    """Return the cluster's log.retention_age, or 0 if it has none."""
    from quorumlog.proto.units import duration_us

    (value,) = (each.value for each in await client.settings() if each.key == "log.retention_age")
    return 0 if value in ("", "none") else duration_us(value) // 1000


async def _expired(client: AsyncClient, topic: Topic, age_ms: int) -> dict[int, int]:
    """Count the records above an age in each partition. An age of 0 means no limit."""
    if not age_ms:
        return {}
    starts = await client.offsets_for_time(topic.name, max(0, time.time_ns() // 1_000_000 - age_ms))
    return {
        each.partition: max(0, starts.get(each.partition, 0) - each.start_offset) for each in topic.partitions
    }


def _beyond(records: int, size: int, limit: int) -> int:
    """Estimate the records beyond a size limit from their average size."""
    return records - records * limit // size if 0 < limit < size else 0
