"""Warnings about options that have no effect.

An option is refused if ignoring it would change data. Any other gets a warning, so that scripts keep working.
"""

from __future__ import annotations

from collections import Counter
from collections.abc import Iterable

import click
from click.core import ParameterSource

from quorumlog.command.terminal.output import print_stderr

_EVERYWHERE = ("quiet", "verbose", "no_progress")


def given(name: str) -> str | None:
    """Return the flag of the running command's option if the user typed it; None for a default."""
    context = click.get_current_context(silent=True)
    if context is None or context.get_parameter_source(name) is not ParameterSource.COMMANDLINE:
        return None
    return next(_flag(each) for each in context.command.params if each.name == name)


def warn_ignored(reason: str, *names: str) -> None:
    """Print "OPTION has no effect `reason`" for each of the named options that the user typed."""
    for flag in filter(None, map(given, names)):
        print_stderr(f"warning: {flag} has no effect {reason}")


def warn_repeated(typed: Iterable[click.Parameter]) -> None:
    """Warn about options that take one value, but got several."""
    for option, count in Counter(typed).items():
        if count > 1 and isinstance(option, click.Option) and not (option.multiple or option.is_flag):
            print_stderr(f"warning: {_flag(option)} is given {count} times; only the last value is used")


def warn_not_taken(context: click.Context) -> None:
    """Warn about global options that the subcommand ignores, as -s in `quorumlog -s HOST dev purge`."""
    root = context.find_root()
    for option in root.command.params:
        name = option.name or ""
        if root.params.get(name) and name not in (*context.params, *_EVERYWHERE):
            print_stderr(f"warning: {_flag(option)} has no effect on {context.command_path}")


def _flag(option: click.Parameter) -> str:
    return next((each for each in option.opts if each.startswith("--")), option.opts[0])
