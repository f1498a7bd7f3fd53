"""Subclasses of click's commands and groups, with custom help, custom errors and lazy loading.

A command is a function, or a coroutine function, that takes Options and returns the exit code. Its docstring
is its help text.
"""

from __future__ import annotations

import importlib
import inspect
from collections.abc import Callable, Iterator, Mapping, Sequence
from contextlib import contextmanager
from dataclasses import dataclass
from typing import Any

import click
from click.shell_completion import CompletionItem

from quorumlog.command.shell.empty_values import refuse_empty_values
from quorumlog.command.shell.help_page import Row, Section, examples, help_page, names_of, usage_of
from quorumlog.command.shell.ignored_options import warn_not_taken, warn_repeated
from quorumlog.command.shell.options import Options as Options  # commands import it with `command`
from quorumlog.command.shell.options import options_of
from quorumlog.command.shell.usage_errors import nearest, no_such_command
from quorumlog.command.terminal.output import log_to_stderr, print_result, set_quiet
from quorumlog.command.terminal.wording import use_parameters

Parameters = Sequence[click.Parameter]


class Argument(click.Argument):
    """An argument with a help text, which click supports only from version 8.5."""

    def __init__(self, *declarations: Any, about: str = "", **settings: Any) -> None:
        super().__init__(*declarations, **settings)
        self.about = about


class CommonOption(click.Option):
    """An option that most commands share: only --help-all shows it."""


class OneOf(click.Choice[str]):
    """A choice between words; the error suggests the nearest one."""

    def get_invalid_choice_message(self, value: Any, ctx: click.Context | None) -> str:
        """Return the error message for a value that is not one of the choices."""
        known = list(map(str, self.choices))
        return f"expected one of {', '.join(known)}; got {value!r}{nearest(value, known)}"


def _print_help(context: click.Context, option: click.Parameter, value: bool) -> None:
    if value and not context.resilient_parsing:
        print_result(page_of(context, everything=option.name == "help_all"))
        context.exit()


def _help_option(name: str, text: str, *more: str) -> click.Option:
    return click.Option(
        [*more, name], is_flag=True, is_eager=True, expose_value=False, callback=_print_help, help=text
    )


@contextmanager
def _errors_name_command(context: click.Context) -> Iterator[None]:
    """Attach the current command to click's usage errors; click omits it if an option lacks its value."""
    try:
        yield
    except click.BadOptionUsage as error:
        error.ctx = error.ctx or context
        raise


_HELP = _help_option("--help", "show this help", "-h")
_HELP_ALL = _help_option("--help-all", "also show common options: -s, --profile, -q ...")


class Command(click.Command):
    """A click command whose callback takes Options, may be async, and returns the exit code."""

    allow_extra_args = True  # parse_args() has its own error message

    def __init__(
        self, name: str | None, *, text: str = "", aliases: Sequence[str] = (), **settings: Any
    ) -> None:
        """Create a command. `text` is its summary in the list of commands (default: its help text)."""
        super().__init__(name, add_help_option=False, **settings)
        has_common = any(isinstance(each, CommonOption) for each in self.params)
        self.params[:0] = [_HELP, _HELP_ALL] if has_common else [_HELP]
        self.no_args_is_help = any(each.required for each in self.params)
        self.aliases = aliases
        about = inspect.cleandoc(self.help or "")
        self.short_help = text or about[:1].lower() + about[1:].rstrip(".\n")

    def parse_args(self, ctx: click.Context, args: list[str]) -> list[str]:
        """Parse the arguments; refuse extra ones."""
        typed = list(args)
        with _errors_name_command(ctx):
            rest = super().parse_args(ctx, args)
        if rest and not ctx.resilient_parsing:
            ctx.fail(f"unexpected argument {rest[0]!r}")
        if not ctx.resilient_parsing:
            warn_repeated(self.make_parser(ctx).parse_args(typed)[2])
        return rest

    def invoke(self, ctx: click.Context) -> int:
        """Run the function; return the exit code."""
        assert self.callback is not None
        refuse_empty_values(ctx)
        warn_not_taken(ctx)
        use_parameters(self.params)
        options = options_of(ctx)
        set_quiet(bool(getattr(options, "quiet", False)))
        if getattr(options, "verbose", False):
            log_to_stderr()
        if not inspect.iscoroutinefunction(self.callback):
            return int(self.callback(options))

        from quorumlog.command.shell.connection import run

        return int(run(self.callback, options))

    def get_help(self, ctx: click.Context) -> str:
        """Return the help page."""
        return page_of(ctx)


def command(
    name: str,
    text: str = "",
    *shared: Parameters,
    example: str | Sequence[str],
    notes: str = "",
    **settings: Any,
) -> Callable[[Callable[[Options], Any]], Command]:
    """Decorate a function as a CLI command, with the common options `shared` and help footer `notes`."""
    lines = (example,) if isinstance(example, str) else example
    return click.command(
        name,
        cls=Command,
        text=text,
        params=[each for some in shared for each in some],
        epilog=f"{notes}\n\n{examples(*lines)}",
        **settings,
    )


class Group(click.Group):
    """A command with subcommands. Without one it shows its help."""

    def __init__(
        self, name: str, about: str, *members: Command | Group, epilog: str = "", **settings: Any
    ) -> None:
        super().__init__(name, help=about, epilog=epilog, add_help_option=False, **settings)
        has_common = any(isinstance(each, CommonOption) for each in self.params)
        self.params[:0] = [_HELP, _HELP_ALL] if has_common else [_HELP]
        self.no_args_is_help = True
        self.aliases: Sequence[str] = ()
        self.short_help = about[:1].lower() + about[1:].rstrip(".\n")
        self.members = {str(member.name): member for member in members}
        self._by_alias = {alias: member for member in members for alias in member.aliases}

    def parse_args(self, ctx: click.Context, args: list[str]) -> list[str]:
        """Parse the arguments before the name of the subcommand."""
        with _errors_name_command(ctx):
            return super().parse_args(ctx, args)

    def get_command(self, ctx: click.Context, cmd_name: str) -> click.Command | None:
        """Return a command by its name or alias."""
        return self.members.get(cmd_name) or self._by_alias.get(cmd_name)

    def list_commands(self, ctx: click.Context) -> list[str]:
        """Return the names of the subcommands, in the order of the help page."""
        return list(self.members)

    def resolve_command(
        self, ctx: click.Context, args: list[str]
    ) -> tuple[str | None, click.Command | None, list[str]]:
        """Return the command by its name; if there is none, suggest the nearest."""
        found = self.get_command(ctx, args[0])
        if found is None and not ctx.resilient_parsing:
            ctx.fail(no_such_command(ctx.command_path, args[0], self.list_commands(ctx)))
        return (found.name if found else None), found, args[1:]

    def get_help(self, ctx: click.Context) -> str:
        """Return the help page."""
        return page_of(ctx)

    def sections(self) -> list[Section]:
        """Return the list of commands for the help page."""
        rows = [(name, str(member.short_help)) for name, member in self.members.items()]
        return [("commands", "", rows)]


@dataclass(frozen=True, slots=True)
class Entry:
    """A lazily loaded CLI command: its "module:name" in quorumlog.command, and its summary for --help."""

    target: str
    text: str

    def load(self) -> click.Command:
        """Import and return the command."""
        module, _, name = self.target.partition(":")
        loaded: click.Command = getattr(importlib.import_module(f"quorumlog.command.{module}"), name)
        return loaded


class CommandTable(Group):
    """The top-level click group. It imports a command's module only when that command is needed."""

    def __init__(self, name: str, about: str, table: Mapping[str, Mapping[str, Entry]], **more: Any) -> None:
        """Create the top-level group. `table` maps each section title in --help to its commands, by name."""
        super().__init__(name, about, **more)
        self.table = table
        self.entries = {name: entry for entries in table.values() for name, entry in entries.items()}

    def get_command(self, ctx: click.Context, cmd_name: str) -> click.Command | None:
        """Load a command."""
        entry = self.entries.get(cmd_name)
        return entry.load() if entry is not None else None

    def list_commands(self, ctx: click.Context) -> list[str]:
        """Return the names of all commands."""
        return list(self.entries)

    def shell_complete(self, ctx: click.Context, incomplete: str) -> list[CompletionItem]:
        """Complete an option, or a command's name without loading the command."""
        if incomplete.startswith("-"):
            return click.Command.shell_complete(self, ctx, incomplete)
        return [
            CompletionItem(name, help=entry.text)
            for name, entry in self.entries.items()
            if name.startswith(incomplete)
        ]

    def sections(self) -> list[Section]:
        """Return the list of commands, by section."""
        return [
            (title, "", [(name, entry.text) for name, entry in entries.items()])
            for title, entries in self.table.items()
        ]


def page_of(context: click.Context, *, everything: bool = False) -> str:
    """Return the help page of a command."""
    shown = context.command
    arguments = [each for each in shown.params if isinstance(each, click.Argument)]
    options = [each for each in shown.params if isinstance(each, click.Option) and not each.hidden]
    common = [each for each in options if isinstance(each, CommonOption)]
    own = [each for each in options if each not in common]
    is_group = isinstance(shown, Group)
    takes = ["COMMAND"] if is_group else map(usage_of, arguments)
    about = [(usage_of(each).strip("[.]"), each.about) for each in arguments if isinstance(each, Argument)]
    return help_page(
        f"usage: {' '.join((context.command_path, '[options]', *takes))}",
        inspect.cleandoc(shown.help or ""),
        *(shown.sections() if isinstance(shown, Group) else ()),
        ("arguments", "", [row for row in about if row[1]]),
        ("options", "", _rows(own)),
        shown.epilog or "",
        *([("common options", COMMON_NOTE, _rows(common))] if everything else ()),
    )


COMMON_NOTE = "Each option has an environment variable: $QUORUMLOG_SERVERS for --servers, and so on."


def _rows(options: Sequence[click.Option]) -> list[Row]:
    return [(names_of(each), each.help or "") for each in options]
