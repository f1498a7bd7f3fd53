"""Gives Kafka's topic config names their Kafka meaning in native calls, or refuses them. No I/O.

Native settings differ in three ways: 0 removes a limit, retention also applies to a compacted topic, and the
size limit is one of records. A config that Kafka would read differently is refused rather than translated.
Either reading could delete records that the caller wants to keep, or keep what must be deleted.
"""

from __future__ import annotations

from collections.abc import Mapping
from typing import Any, Final

from quorumlog.client.base.errors import UnknownOption
from quorumlog.proto.entry_pb2 import CLEANUP_COMPACT, TopicSettings
from quorumlog.proto.kafka.stored_configs import with_endless_retention

_POLICIES: Final = ("cleanup.policy", "cleanup_policy")
_RETENTION: Final = ("retention.ms", "retention.bytes")
_KAFKA_ZERO: Final = {
    **dict.fromkeys(_RETENTION, "deletes every record; to delete them, trim the topic"),
    **dict.fromkeys(("local.retention.ms", "local.retention.bytes"), "uploads every record"),
    "max.compaction.lag.ms": "is invalid",
}
_LIMITS: Final = ("retention_ms", "retention_bytes", "retention_records")


def depends_on_topic(config: Mapping[str, Any]) -> bool:
    """Return whether the meaning of these configs depends on the settings that the topic has."""
    return any(name in config for name in (*_POLICIES, *_RETENTION))


def apply_kafka_meaning(change: TopicSettings, config: Mapping[str, Any], present: TopicSettings) -> None:
    """Complete the `change` that `config` makes to a topic's `present` settings. Raises UnknownOption."""
    for name, meaning in _KAFKA_ZERO.items():
        if config.get(name) not in (None, -1) and not getattr(change, name.replace(".", "_")):
            raise UnknownOption(f"{name}: pass -1 for no limit, because in Kafka 0 {meaning}")
    if depends_on_topic(config) and _cuts_compacted_topic(change, config, present):
        raise UnknownOption(
            "cleanup.policy=compact: in Kafka, retention limits have no effect with this policy, but here "
            "they would delete the newest records of keys",
            hint="to keep every key, remove the limits with retention.ms=-1 and retention.bytes=-1; "
            "to delete old keys, set cleanup.policy=compact,delete",
        )
    if config.get("retention.ms") == -1:
        change.kafka_configs = with_endless_retention(present.kafka_configs)


def _cuts_compacted_topic(change: TopicSettings, config: Mapping[str, Any], present: TopicSettings) -> bool:
    """Return whether the topic would have retention limits although its policy, to Kafka, is `compact`."""
    result = TopicSettings()
    result.MergeFrom(present)
    result.MergeFrom(change)
    if result.cleanup != CLEANUP_COMPACT or not _has_limit(result):
        return False
    policies = [config[name] for name in (*_POLICIES, "cleanup") if name in config]
    if any("delete" in each for each in policies):
        return False
    # Kafka clients see a compacted topic that has limits as `compact,delete`.
    return change.HasField("cleanup") or not _has_limit(present)


def _has_limit(settings: TopicSettings) -> bool:
    return any(getattr(settings, name) for name in _LIMITS)
