"""Messages of the client library for users of the shell: options instead of Python arguments. No I/O."""

from __future__ import annotations

import re
from typing import TYPE_CHECKING

from quorumlog.command.terminal.advice import advice_on

if TYPE_CHECKING:
    from quorumlog.client.base.errors import QuorumlogError, UnreadableBatch

# The name at the start of a message -> the option.
_OPTIONS = {
    "servers": "--servers",
    "server address": "--servers",
    "tls: ca": "--ca",
    "tls: cert": "--cert",
    "tls: key": "--cert-key",
    "tls": "--ca, --cert, --cert-key",
    "node": "--from",
    "policy": "log.sync",
    "partition": "--partition",
    "partitions": "--partition",
    "start": "--offset",
    "end": "--offset",
    "getbatch: timeout_ms": "--timeout-ms",
    "timeout_ms": "--timeout-ms",
    "delivery_timeout_ms": "--delivery-timeout",
    "key": "--key",
    "headers": "--header",
    "timestamp_ms": "--timestamp",
}
# Advice for Python programs -> the same for the shell.
_ADVICE = (
    (
        r"client\.create_topic\('(.+)'\)",
        r"quorumlog topic create \1; or see the existing topics: quorumlog topic ls",
    ),
    (r"the addresses given", r"--servers or QUORUMLOG_SERVERS"),
)
_NAME = re.compile(rf"({'|'.join(sorted(_OPTIONS, key=len, reverse=True))}): ")


def message_of(error: QuorumlogError) -> str:
    """Return the message."""
    found = _NAME.match(error.message)
    return error.message if found is None else f"{_OPTIONS[found[1]]}: {error.message[found.end() :]}"


def hint_of(error: QuorumlogError) -> str:
    """Return the advice; empty: there is none."""
    if error.code == "CONNECTION_FAILED":
        advices = {advice_on(attempt.cause) for attempt in error.attempts}
        if len(advices) == 1 and (advice := advices.pop()):
            return advice
    if error.code == "UNREADABLE_BATCH":
        return _skipping(error)  # type: ignore[arg-type]  # the code determines the class
    hint = error.hint
    for python, command in _ADVICE:
        hint = re.sub(python, command, hint)
    return hint


def _skipping(error: UnreadableBatch) -> str:
    topic, _, partition = error.place.rpartition("/")
    return f"to skip it: quorumlog consume {topic} -p {partition} -o {error.next_offset}"
