"""Resolves option names. Kafka's equivalent names are accepted, and unknown names get a suggestion.

Names may be dotted or with underscores: "linger.ms" is linger_ms.
"""

from __future__ import annotations

import difflib
from collections.abc import Collection, Mapping
from dataclasses import fields, replace
from typing import Any, TypeVar

from quorumlog.client.base.arguments import INT64_MAX, MS_MAX, UINT32_MAX, shown, whole_number
from quorumlog.client.base.errors import InvalidRequest, UnknownOption
from quorumlog.client.base.kafka_names import INSTEAD, KAFKA_TOPIC_PREFIXES

_Options = TypeVar("_Options")

CLIENT_NAMES = {"bootstrap_timeout_ms": "connect_timeout_ms", "metadata_broker_list": "bootstrap_servers"}
PRODUCER_NAMES = {
    "batch_size": "max_batch_size",
    "queue_buffering_max_ms": "linger_ms",
    "compression_codec": "compression_type",
    "message_timeout_ms": "delivery_timeout_ms",
    "max_request_size": "max_record_size",
    "message_max_bytes": "max_record_size",
}
CONSUMER_NAMES = {
    "auto_offset_reset": "start",
    "group_id": "group",
    "group_instance_id": "instance_id",
    "auto_commit_interval_ms": "commit_interval_ms",
    "enable_auto_commit": "commit",
    "max_partition_fetch_bytes": "max_fetch_bytes",
    "fetch_message_max_bytes": "max_fetch_bytes",
}

TOPIC_NAMES = {"cleanup_policy": "cleanup"}

_SIMILARITY_MIN = 0.8  # admits a typo or a missing unit, but not another word
_MOST = {"max_fetch_bytes": UINT32_MAX, "session_timeout_ms": 600_000}  # what the nodes accept


def with_overrides(
    options: _Options, given: Mapping[str, Any], names: Mapping[str, str], others: Collection[str] = ()
) -> _Options:
    """Return a copy of the dataclass `options` with the `given` values applied. Raises UnknownOption.

    `names` maps aliases to fields. `others` are further valid names to suggest for a misspelled option.
    """
    if not given:
        return options
    known = {field.name: field for field in fields(options)}  # type: ignore[arg-type]
    found: dict[str, Any] = {}
    for name, value in given.items():
        plain = name.replace(".", "_")
        if plain == "acks":
            _check_acks(value)
            continue
        target = names.get(plain, plain)
        if target not in known:
            raise _unknown(name, plain, [*known, *names, *others])
        if target in found or getattr(options, target) != known[target].default:
            raise UnknownOption(f"{name}: {target} is set twice")
        found[target] = value
    return replace(options, **found)  # type: ignore[type-var]


def bind_arguments(known: Collection[str], named: Mapping[str, Any]) -> dict[str, Any]:
    """Return a call's keyword arguments, with unknown ones moved into `config` as possible Kafka options.

    `known` lists the called method's parameters. Raises UnknownOption if `config` is not among them.
    """
    unknown = {name: value for name, value in named.items() if name not in known}
    if "config" not in known:
        (name, *_) = unknown
        raise _unknown(name, name, [each for each in known if each != "self"])
    config = {**(named.get("config") or {}), **unknown}
    return {**{name: value for name, value in named.items() if name in known}, "config": config}


def check_numbers(options: object, least: Mapping[str, int]) -> None:
    """Convert the options named in `least` to int, and check each against its minimum there.

    The maximum is the protocol's limit, or 25 days for a name that ends in `_ms`. Raises UnknownOption.
    """
    for name, smallest in least.items():
        most = _MOST.get(name, MS_MAX if name.endswith("_ms") else INT64_MAX)
        object.__setattr__(options, name, whole_option(name, getattr(options, name), smallest, most))


def whole_option(name: str, value: object, least: int, most: int) -> int:
    """Validate an integer option. Raises UnknownOption."""
    try:
        return whole_number(name, value, least, most)
    except (TypeError, InvalidRequest):
        raise UnknownOption(
            f"{name}: expected a whole number from {least} to {most}, got {shown(value)}"
        ) from None


def _check_acks(value: object) -> None:
    if value not in ("all", -1, "-1"):
        raise UnknownOption(
            f"acks: expected 'all', because a majority acknowledges every write, got {value!r}"
        )


def _unknown(name: str, plain: str, valid: list[str]) -> UnknownOption:
    if plain in INSTEAD:
        return UnknownOption(f"{name}: unknown option: {INSTEAD[plain]}")
    if plain == "client_id":
        return UnknownOption(f"{name}: set it on the client: Client(servers, client_id='billing')")
    if plain == "offset" and "start" in valid:
        return UnknownOption(f"{name}: unknown option; did you mean start? For one record, call read()")
    if plain.startswith("compression_") and "cleanup" in valid:
        return UnknownOption(f"{name}: unknown option for a topic: the producer chooses the codec")
    if plain.startswith(KAFKA_TOPIC_PREFIXES):
        return UnknownOption(f"{name}: unknown option: this Kafka config has no equivalent; remove it")
    close = difflib.get_close_matches(plain.lower(), valid, n=1, cutoff=_SIMILARITY_MIN)
    advice = f"did you mean {close[0]}?" if close else f"valid options: {', '.join(sorted(valid)) or 'none'}"
    return UnknownOption(f"{name}: unknown option; {advice}")
