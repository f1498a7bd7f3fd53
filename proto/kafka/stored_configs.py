"""Kafka's `retention.ms=-1` in the topic configs that are stored as JSON, in `TopicSettings.kafka_configs`.

A `retention_ms` of 0 only says that a topic has no limit of its own, so that `log.retention_age` applies. In
Kafka, an explicit -1 also overrides the broker's limit. Only the stored config tells these two apart.
"""

from __future__ import annotations

import json
from contextlib import suppress
from typing import Final

_RETENTION: Final = "retention.ms"
_ENDLESS_MS: Final = 2**53  # clients also send the largest long


def has_endless_retention(stored: str) -> bool:
    """Return whether these configs explicitly keep records forever."""
    with suppress(ValueError, TypeError, OverflowError):
        return not 0 <= int(_parsed(stored).get(_RETENTION, 0)) < _ENDLESS_MS
    return False


def with_endless_retention(stored: str) -> str:
    """Return these configs with `retention.ms=-1`."""
    return json.dumps({**_parsed(stored), _RETENTION: "-1"}, sort_keys=True, separators=(",", ":"))


def _parsed(stored: str) -> dict[str, str]:
    with suppress(ValueError, TypeError, RecursionError):  # a gRPC client can store any text
        return {**json.loads(stored or "{}")}
    return {}
