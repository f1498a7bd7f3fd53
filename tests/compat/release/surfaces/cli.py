"""The commands, flags and arguments of the CLI, whether argparse or click parses them."""

from __future__ import annotations

import argparse
import contextlib
import itertools
import json
import os
import runpy
from collections.abc import Iterator
from typing import Any
from unittest import mock

import click

# By "command", "command --flag" or "command argument N". A command has no facts.
Surface = dict[str, dict[str, Any]]


def surface() -> Surface:
    """Return the CLI of the quorumlog that this process imports."""
    from quorumlog.command.main import build_parser

    found = {name: facts for name, facts in walk(build_parser()) if not name.startswith("quorumlog serve")}
    return found | dict(walk(_parser_of_serve(), "quorumlog serve"))


def walk(
    parser: argparse.ArgumentParser | click.Command, name: str = "quorumlog"
) -> Iterator[tuple[str, Any]]:
    """Yield a command and everything below it."""
    yield name, {}
    yield from (_click if isinstance(parser, click.Command) else _argparse)(parser, name)


def breaks(old: Surface, new: Surface) -> list[str]:
    """Return a line for each change that makes a valid command line invalid, or changes its meaning."""
    found = [f"{name}: {problem}" for name in old for problem in _changes(old[name], new.get(name))]
    required = (name for name, facts in new.items() if facts.get("required") and facts["command"] in old)
    return found + [f"{name}: is now required" for name in required if not old.get(name, {}).get("required")]


def _changes(old: dict[str, Any], new: dict[str, Any] | None) -> Iterator[str]:
    if new is None:
        yield "is gone"
    elif old:
        if old["takes_value"] != new["takes_value"]:
            yield "now takes a value" if new["takes_value"] else "no longer takes a value"
        if old["repeats"] and not new["repeats"]:
            yield "no longer repeats"
        if new["choices"] and (lost := sorted(set(old["choices"] or ["any value"]) - set(new["choices"]))):
            yield f"no longer accepts {', '.join(lost)}"
        if old["default"] not in (None, new["default"]):
            yield f"the default was {old['default']}, is {new['default']}"


def _parser_of_serve() -> argparse.ArgumentParser:
    """`quorumlog serve` hands its arguments to the node, which has a parser of its own."""
    with (
        mock.patch.object(
            argparse.ArgumentParser, "parse_args", autospec=True, side_effect=SystemExit
        ) as parse,
        contextlib.suppress(SystemExit),
    ):
        runpy.run_module("quorumlog.node", run_name="__main__")
    return parse.call_args.args[0]


def _argparse(parser: Any, command: str) -> Iterator[tuple[str, Any]]:
    positions = itertools.count(1)
    for action in parser._actions:
        if isinstance(action, argparse._SubParsersAction):
            for name, below in action.choices.items():
                yield from walk(below, f"{command} {name}")
            continue
        facts = {
            "command": command,
            "takes_value": action.nargs != 0,
            "repeats": action.nargs in ("*", "+") or isinstance(action, argparse._AppendAction),
            "required": action.required and action.nargs != "*",
            "choices": list(action.choices or ()),
            "default": _text(action.default),
        }
        for name in action.option_strings or [f"argument {next(positions)}"]:
            yield f"{command} {name}", facts


def _click(parser: Any, command: str) -> Iterator[tuple[str, Any]]:
    context, positions = click.Context(parser), itertools.count(1)
    for each in parser.get_params(context):
        is_option = isinstance(each, click.Option)
        facts = {
            "command": command,
            "takes_value": not (is_option and (each.is_flag or each.count)),
            "repeats": each.multiple or each.nargs == -1,
            "required": each.required,
            "choices": list(getattr(each.type, "choices", ())),
            "default": _text(each.default),
        }
        for name in [*each.opts, *each.secondary_opts] if is_option else [f"argument {next(positions)}"]:
            yield f"{command} {name}", facts
    for name in parser.list_commands(context) if isinstance(parser, click.Group) else ():
        below = parser.get_command(context, name)
        for alias in (name, *getattr(below, "aliases", ())):
            yield from walk(below, f"{command} {alias}")


def _text(default: object) -> str | None:
    """Return a default that a user could type; None if there is none, or the command computes it."""
    if isinstance(default, bool) or default in ("", argparse.SUPPRESS):
        return None
    return str(default).removesuffix(".0") if isinstance(default, str | int | float | os.PathLike) else None


if __name__ == "__main__":
    print(json.dumps(surface()))
