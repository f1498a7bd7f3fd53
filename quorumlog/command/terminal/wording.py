"""Rewrites the client library's errors for the CLI: options replace Python arguments. No I/O."""

from __future__ import annotations

import re
from collections.abc import Sequence
from typing import TYPE_CHECKING

from quorumlog.command.terminal.advice import advice_on

if TYPE_CHECKING:
    import click

    from quorumlog.client.base.errors import QuorumlogError, UnreadableBatch

# Python arguments whose option has a different name. All others are looked up in the running command.
_OPTIONS = {
    "servers": "--servers",
    "server address": "--servers",
    "tls: ca": "--ca",
    "tls: cert": "--cert",
    "tls: key": "--cert-key",
    "tls": "--ca, --cert, --cert-key",
    "node": "--from",
    "policy": "log.sync",
    "partitions": "--partition",
    "start": "--offset",
    "end": "--offset",
    "getbatch: timeout_ms": "--timeout-ms",
    "headers": "--header",
    "for_ms": "--for",
    "max_records": "--count",
    "produce_bytes_per_s": "--produce",
    "consume_bytes_per_s": "--consume",
    "requests_per_s": "--requests",
    "max_groups": "--groups",
    "max_members": "--members",
}
# Advice for Python programs -> the same for the shell.
_ADVICE = (
    (
        r"client\.create_topic\('(.+)'\)",
        r"quorumlog topic create \1; or see the existing topics: quorumlog topic ls",
    ),
    (r"the addresses given", r"--servers or QUORUMLOG_SERVERS"),
    (r"pass strict=False", r"use --skip-missing"),
    (r"to skip such records without an error, pass on_gap", r"run the command again, or use --skip-missing"),
)
_NAME = re.compile(rf"({'|'.join(sorted(_OPTIONS, key=len, reverse=True))}|[a-z_]+): ")

_parameters: Sequence[click.Parameter] = ()  # of the running command


def use_parameters(parameters: Sequence[click.Parameter]) -> None:
    """Set the options and arguments of the running command, which error messages then refer to."""
    global _parameters
    _parameters = parameters


def message_of(error: QuorumlogError) -> str:
    """Return an error's message. If it starts with a Python parameter's name, use the CLI option instead."""
    message = error.message.replace('pass consistency="committed"', "use --consistency committed")
    found = _NAME.match(message)  # by text: it only rewords the message
    return message if found is None else f"{_option_for(found[1])}: {message[found.end() :]}"


def _option_for(argument: str) -> str:
    """Return the option for a Python argument: `max_age_ms` is --max-age. Without one, keep the name."""
    for name in (argument, argument.removesuffix("_ms")):
        flag = f"--{name.replace('_', '-')}"
        for each in _parameters:
            if flag in each.opts or name == each.name:
                return next((option for option in each.opts if option.startswith("--")), argument)
    return _OPTIONS.get(argument, argument)


def hint_of(error: QuorumlogError) -> str:
    """Return the error's hint for CLI users, or "" if there is none."""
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
