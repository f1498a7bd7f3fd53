"""Refuses empty values on the command line.

An unset shell variable gives an empty value. Taken as "not given", `-s "$STAGING"` would write to the cluster
of the active profile, and `--id "$ID"` would restore the newest backup.

Environment variables are not checked: an empty one counts as unset, as in most programs.
"""

from __future__ import annotations

from typing import Final

import click
from click.core import ParameterSource

# The parameters of each command for which an empty value has a meaning of its own.
_MAY_BE_EMPTY: Final = {
    "produce": ("key", "values"),
    "consume": ("key", "value"),
    "tail": ("key", "value"),
    "group set": ("dead_letters",),  # no dead-letter topic
    "group pause": ("reason",),
    "accept-directory": ("because",),
}


def refuse_empty_values(context: click.Context) -> None:
    """Raise BadParameter if the user typed an empty value, unless it has a meaning."""
    exempt = ("profile", *_MAY_BE_EMPTY.get(context.command_path.partition(" ")[2], ()))  # no profile
    for parameter in context.command.params:
        if parameter.name not in exempt and "" in _typed_values(context, parameter.name or ""):
            raise click.BadParameter("the value is empty; is a shell variable unset?", context, parameter)


def _typed_values(context: click.Context, name: str) -> tuple[object, ...]:
    """Return the values that the user gave a parameter, after the command's name or else before it."""
    if context.get_parameter_source(name) is ParameterSource.COMMANDLINE:
        value = context.params.get(name)
        return value if isinstance(value, tuple) else (value,)
    return () if context.parent is None else _typed_values(context.parent, name)
