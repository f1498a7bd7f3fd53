"""Options: the parsed options and arguments, as attributes."""

from __future__ import annotations

from types import SimpleNamespace

import click


class Options(SimpleNamespace):
    """The options and arguments of one call."""


def options_of(context: click.Context) -> Options:
    """Merge the options of all levels: `quorumlog -s HOST topic ls` equals `quorumlog topic ls -s HOST`."""
    values = dict(context.params)
    while context.parent is not None:
        context = context.parent
        for name, value in context.params.items():
            if values.get(name) is None:
                values[name] = value
    return Options(**values)
