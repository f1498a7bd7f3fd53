"""The parsed options of a command."""

from __future__ import annotations

from types import SimpleNamespace

import click


class Options(SimpleNamespace):
    """The parsed options and arguments of one CLI invocation."""


def options_of(context: click.Context) -> Options:
    """Merge a subcommand's options with its parents', so `-s HOST topic ls` equals `topic ls -s HOST`."""
    values = dict(context.params)
    while context.parent is not None:
        context = context.parent
        for name, value in context.params.items():
            if values.get(name) is None:
                values[name] = value
    return Options(**values)
