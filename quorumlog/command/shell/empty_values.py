"""Refuses empty values in the commands that delete, restore, repair or back up.

An unset shell variable gives an empty value. Taken as "not given", `-s "$STAGING"` would delete from the
cluster of the active profile, and `--id "$ID"` would restore the newest backup.

The table lists the commands that are exempt, so that a new command or option is guarded from the start.
Environment variables are not checked: an empty one counts as unset, as in most programs.
"""

from __future__ import annotations

from typing import Final

import click
from click.core import ParameterSource

# They destroy nothing, and released scripts may pass them empty values.
ACCEPT_EMPTY_VALUES: Final = frozenset(
    (
        *("local", "serve", "dev start", "dev status", "dev stop"),
        *("certs init", "certs node", "certs client", "key new", "key ls", "key use"),
        *("topic create", "topic ls", "topic describe", "topic add-partitions"),
        *("produce", "consume", "tail", "export", "producer ls"),
        *("quota ls", "quota set", "grant ls", "grant add", "role ls", "role create"),
        *("user ls", "user create", "user passwd", "user token", "access check", "whoami"),
        *("group ls", "group describe", "group explain", "group lag", "group export", "group peek"),
        *("group set", "group pause", "group resume"),
        *("cluster status", "cluster top", "cluster members", "cluster check-stop", "cluster config get"),
        *("cluster add", "cluster set-address", "cluster transfer", "cluster upgrade"),
        *("health", "doctor", "debug bundle", "verify", "backup ls", "backup verify", "tiering status"),
        *("bench produce", "bench consume", "bench both"),
        *("generate prometheus", "generate alerts", "generate grafana"),
        *("profile create", "profile use", "profile ls", "profile show", "completion", "version"),
    )
)
_MAY_BE_EMPTY: Final = (
    "profile",  # documented: it selects no profile
    "because",  # free text, which selects nothing
)


def refuse_empty_values(context: click.Context) -> None:
    """Raise BadParameter if the user typed an empty value, unless the command is exempt."""
    if context.command_path.partition(" ")[2] in ACCEPT_EMPTY_VALUES:
        return
    for parameter in context.command.params:
        if parameter.name not in _MAY_BE_EMPTY and "" in _typed_values(context, parameter.name or ""):
            raise click.BadParameter("the value is empty; is a shell variable unset?", context, parameter)


def _typed_values(context: click.Context, name: str) -> tuple[object, ...]:
    """Return the values that the user gave a parameter, after the command's name or else before it."""
    if context.get_parameter_source(name) is ParameterSource.COMMANDLINE:
        value = context.params.get(name)
        return value if isinstance(value, tuple) else (value,)
    return () if context.parent is None else _typed_values(context.parent, name)
