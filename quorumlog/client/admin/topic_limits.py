"""TopicLimits: the retention and compaction arguments of a topic."""

from __future__ import annotations

from collections.abc import Mapping
from dataclasses import dataclass
from typing import Any, Final, Literal, TypeAlias

from quorumlog.client.admin.kafka_configs import apply_kafka_meaning
from quorumlog.client.base.arguments import INT64_MAX, Duration, duration_ms
from quorumlog.client.base.errors import UnknownOption
from quorumlog.client.base.options import TOPIC_NAMES, whole_option, with_overrides
from quorumlog.proto import entry_pb2
from quorumlog.proto.units import size_bytes

Cleanup: TypeAlias = Literal["delete", "compact"]

_CLEANUPS: Final[Mapping[object, entry_pb2.Cleanup]] = {
    "delete": entry_pb2.CLEANUP_DELETE,
    "compact": entry_pb2.CLEANUP_COMPACT,
    # Kafka's spelling. Here, retention limits always apply to a compacted topic too.
    "compact,delete": entry_pb2.CLEANUP_COMPACT,
    "delete,compact": entry_pb2.CLEANUP_COMPACT,
}
_COUNTS: Final = ("retention_bytes", "retention_records", "max_record_bytes", "local_retention_bytes")
_PERIODS: Final = ("delete_retention_ms", "min_compaction_lag_ms")  # for these, 0 means "at once"
_DURATIONS: Final = (
    "retention",
    "min_compaction_lag",
    "max_compaction_lag",
    "delete_retention",
    "local_retention",
)


@dataclass(frozen=True, slots=True)
class TopicLimits:
    """The topic settings that a caller passed; see AsyncClient.create_topic(). None means unset."""

    cleanup: Cleanup | None = None
    retention: Duration | None = None
    retention_ms: int | None = None
    retention_bytes: int | str | None = None
    retention_records: int | None = None
    min_compaction_lag: Duration | None = None
    min_compaction_lag_ms: int | None = None
    max_compaction_lag: Duration | None = None
    max_compaction_lag_ms: int | None = None
    delete_retention: Duration | None = None
    delete_retention_ms: int | None = None
    max_record_bytes: int | str | None = None
    local_retention: Duration | None = None
    local_retention_ms: int | None = None
    local_retention_bytes: int | str | None = None

    def change(
        self, config: Mapping[str, Any] | None, present: entry_pb2.TopicSettings | None = None
    ) -> entry_pb2.TopicSettings:
        """Return these settings and those in `config` as a message. Raises UnknownOption, WrongType.

        `present`: the settings of the topic, if it exists. Some of Kafka's configs depend on them.
        """
        change = self.with_config(config).to_message()
        apply_kafka_meaning(change, config or {}, present or entry_pb2.TopicSettings())
        return change

    def with_config(self, config: Mapping[str, Any] | None) -> TopicLimits:
        """Return a copy with the options in `config` applied. Raises UnknownOption."""
        return with_overrides(self, config or {}, TOPIC_NAMES, others=("name", "partitions"))

    def to_message(self) -> entry_pb2.TopicSettings:
        """Convert the settings to a protobuf message. Raises UnknownOption, WrongType, InvalidRequest."""
        settings = entry_pb2.TopicSettings()
        if self.cleanup is not None:
            if self.cleanup not in _CLEANUPS:
                raise UnknownOption(f"cleanup: expected 'delete' or 'compact', got {self.cleanup!r}")
            settings.cleanup = _CLEANUPS[self.cleanup]
        for name in _DURATIONS:
            duration, in_ms = getattr(self, name), f"{name}_ms"
            if duration is not None:
                if getattr(self, in_ms) is not None:
                    raise UnknownOption(f"{name}: cannot be combined with {in_ms}")
                setattr(settings, in_ms, duration_ms(name, duration))
        for name in (*(f"{name}_ms" for name in _DURATIONS), *_COUNTS):
            value = getattr(self, name)
            if isinstance(value, str) and name.endswith("_bytes"):
                value = _size(name, value)
            if value is not None:
                least = 0 if name in _PERIODS else -1  # Kafka uses -1 for "no limit"
                setattr(settings, name, max(0, whole_option(name, value, least, INT64_MAX)))
        return settings


def refuse_partitions(config: Mapping[str, Any] | None, remedy: str) -> None:
    """Raise UnknownOption if a change of settings names the partition count."""
    for name in config or ():
        if name in ("partitions", "num_partitions", "num.partitions"):
            raise UnknownOption(f"the partition count is not a setting; to add partitions, {remedy}")


def _size(name: str, text: str) -> int:
    try:
        return size_bytes(text)
    except ValueError as error:
        raise UnknownOption(f"{name}: {error}") from None
