"""The page that --help prints: usage, description, options, examples."""

from __future__ import annotations

import re
import shutil
import textwrap
from collections.abc import Sequence
from typing import TypeAlias

import click

Row: TypeAlias = tuple[str, str]  # a term and its meaning
Section: TypeAlias = tuple[str, str, Sequence[Row]]  # a title, a text or "", and rows

_MOST_COLUMNS = 100  # longer lines are hard to read
_TEXT_COLUMN_MAX = 30


def examples(*lines: str) -> str:
    """Return the examples section of a help page."""
    return "\n".join(("examples:", *(f"  {line}" for line in lines)))


def help_page(usage: str, *parts: str | Section) -> str:
    """Format a help page from sections and plain texts. Indented lines of a text are not wrapped."""
    width = min(shutil.get_terminal_size().columns - 2, _MOST_COLUMNS)
    terms = [term for part in parts if not isinstance(part, str) for term, _ in part[2]]
    column = min(max(map(len, terms), default=0) + 4, _TEXT_COLUMN_MAX)
    blocks = [usage]
    for part in parts:
        block = _filled(part, width) if isinstance(part, str) else _section(part, column, width)
        blocks += [block] if block else []
    return "\n\n".join(blocks)


def usage_of(parameter: click.Argument) -> str:
    """Format an argument for the usage line: NAME, NAME..., [NAME] or [NAME...]."""
    name = str(parameter.metavar or parameter.human_readable_name)
    several = f"{name}..." if parameter.nargs == -1 else name
    return several if parameter.required else f"[{several}]"


def names_of(option: click.Option) -> str:
    """Format an option's flags and value for the help page, such as "-o, --output {text,json}"."""
    names = ", ".join(option.opts)
    if option.is_flag:
        return names
    if isinstance(option.type, click.Choice):
        return f"{names} {{{','.join(map(str, option.type.choices))}}}"
    return f"{names} {option.metavar or option.human_readable_name.upper()}"


def _section(section: Section, column: int, width: int) -> str:
    title, text, rows = section
    if not rows:
        return ""
    lines = [f"{title}:"]
    if text:
        lines += [*textwrap.wrap(text, width, initial_indent="  ", subsequent_indent="  "), ""]
    for term, meaning in rows:
        wrapped = textwrap.wrap(meaning, width - column) or [""]
        if len(term) + 4 > column:
            lines.append(f"  {term}")
        else:
            lines.append(f"  {term:<{column - 2}}{wrapped.pop(0)}".rstrip())
        lines += [" " * column + line for line in wrapped if line]
    return "\n".join(lines)


def _filled(text: str, width: int) -> str:
    blocks = re.split(r"\n\s*\n", text.strip("\n"))
    return "\n\n".join(_filled_block(block, width) for block in blocks if block)


def _filled_block(block: str, width: int) -> str:
    filled: list[str] = []
    paragraph: list[str] = []
    for line in (*block.splitlines(), "  "):
        if not line.startswith("  "):
            paragraph.append(line)
            continue
        filled += textwrap.wrap(" ".join(paragraph), width)
        paragraph.clear()
        filled += [line] if line.strip() else []
    return "\n".join(filled)
