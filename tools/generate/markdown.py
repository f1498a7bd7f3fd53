"""Formats plain texts of the code, such as help texts and docstrings, as Markdown."""

from __future__ import annotations

import re
from collections.abc import Iterable, Sequence

# What is Markdown already: code and links.
_FORMATTED = re.compile(r"(`[^`]+`|\[[^\]]+\]\([^)]+\))")
# Flags, quoted values and the keys of settings. Outside code, Sphinx would change their dashes and quotes.
_LITERAL = re.compile(r"(?<![\w./=-])(?:--?[A-Za-z][\w-]*|'[^']*'(?!\w)|[a-z]{3,}(?:\.[a-z_]+)+(?:=\w+)?)")
_SPECIAL = re.compile(r"[\\*<]|(?<!\w)_")


def prose(text: str) -> str:
    """Return a text as one line of Markdown."""
    for pattern, replacement in ((_LITERAL, r"`\g<0>`"), (_SPECIAL, r"\\\g<0>")):
        parts = _FORMATTED.split(" ".join(text.split()))
        parts[::2] = [pattern.sub(replacement, part) for part in parts[::2]]
        text = "".join(parts)
    return text


def table(titles: Sequence[str], rows: Iterable[Sequence[str]]) -> str:
    """Return a table between blank lines. The cells are Markdown."""
    head, *body = (" | ".join(cell.replace("|", r"\|") for cell in row) for row in (titles, *rows))
    return "\n".join(["", f"| {head} |", "|---" * len(titles) + "|", *(f"| {row} |" for row in body), "", ""])
