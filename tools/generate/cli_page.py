"""Generates the commands and options of docs/reference/cli.md from the CLI's help."""

from __future__ import annotations

import inspect
import re
import textwrap
from collections import Counter
from collections.abc import Collection, Iterable, Iterator
from itertools import groupby

import click

from quorumlog.command.main import build_parser
from quorumlog.command.shell.help_page import Row, names_of, usage_of
from quorumlog.command.shell.parser import Argument, Command, CommonOption, Group
from tools.generate import DOCS, Files, with_sections
from tools.generate.markdown import prose, table

PAGE = DOCS / "reference" / "cli.md"

_SHARED_BY_MIN = 8  # an option that so many commands have is described once, among the common ones


def _walk(context: click.Context) -> Iterator[click.Context]:
    yield context
    if isinstance(context.command, click.Group):
        for name in context.command.list_commands(context):
            below = context.command.get_command(context, name)
            assert below is not None
            assert below.name == name
            yield from _walk(click.Context(below, parent=context, info_name=name))


COMMANDS = {each.command_path: each for each in _walk(click.Context(build_parser(), info_name="quorumlog"))}


def _options(command: click.Command) -> dict[Row, click.Option]:
    """Return the visible options by their row of the help page."""
    options = [each for each in command.params if isinstance(each, click.Option) and not each.hidden]
    return {(names_of(each), each.help or ""): each for each in options if each.expose_value}


def _table(title: str, rows: Iterable[Row]) -> str:
    return table((title, "Meaning"), [(f"`{term}`", prose(meaning)) for term, meaning in rows])


def _blocks(text: str) -> Iterator[str]:
    """Yield the paragraphs of a help text. Indented lines keep their layout, as on a terminal."""
    for paragraph in re.split(r"\n\s*\n", text.strip("\n")):
        for is_indented, lines in groupby(paragraph.splitlines(), lambda line: line.startswith("  ")):
            block = "\n".join(lines)
            if is_indented:
                yield f"```text\n{textwrap.dedent(block)}\n```"
            elif block != "examples:":
                yield prose(block)


def _parameters(command: Command, shared: Collection[Row]) -> Iterator[str]:
    arguments = [(usage_of(each), each.about) for each in command.params if isinstance(each, Argument)]
    rows = [row for row in arguments if row[1]] + [row for row in _options(command) if row not in shared]
    if rows:
        yield _table("Parameter", rows).strip()


def _usage(path: str, command: Command, shared: Collection[Row]) -> str:
    """Return the usage line, which names the shared options that only some commands have."""
    options = [each for row, each in _options(command).items() if row in shared]
    flags = [
        f"[{each.opts[0]}]" if each.is_flag else f"[{each.opts[0]} {each.human_readable_name.upper()}]"
        for each in options
        if not isinstance(each, CommonOption)
    ]
    arguments = [usage_of(each) for each in command.params if isinstance(each, click.Argument)]
    aliases = "".join(f" (alias: `{alias}`)" for alias in command.aliases)
    return f"`{' '.join((path, *flags, '[options]', *arguments))}`{aliases}"


def _section(path: str, command: click.Command, shared: Collection[Row]) -> Iterator[str]:
    _, *words = path.split()
    yield f"{'###' if len(words) == 1 else '####'} {' '.join(words)}"
    if isinstance(command, Command):
        yield _usage(path, command, shared)
    yield from _blocks(inspect.cleandoc(command.help or ""))
    if isinstance(command, Command):
        yield from _parameters(command, shared)
    yield from _blocks(command.epilog or "")


def _overview(top: click.Command) -> str:
    assert isinstance(top, Group)
    rows = [(f"[`{name}`](#{name})", prose(text)) for _, _, each in top.sections() for name, text in each]
    return table(("Command", "Purpose"), rows)


def files() -> Files:
    """Yield the page."""
    commands = {path: context.command for path, context in COMMANDS.items()}
    top = commands.pop("quorumlog")
    uses = Counter(row for command in commands.values() for row in _options(command))
    shared = [row for row, count in uses.items() if count >= _SHARED_BY_MIN]
    blocks = [block for path, command in commands.items() for block in _section(path, command, shared)]
    sections = {
        "overview": _overview(top),
        "common options": _table("Option", shared),
        "commands": "\n" + "\n\n".join(blocks) + "\n\n",
    }
    yield PAGE, with_sections(PAGE.read_text(), sections)
