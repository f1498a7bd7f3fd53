"""Writes every file, or part of a page, that is a copy of something else.

    python -m tools.generate [--check]

Each module has a function `files`, which yields a path and its right content, or None if it must not exist.
"""

from __future__ import annotations

import re
import sys
from collections.abc import Callable, Iterable, Iterator, Mapping
from pathlib import Path

ROOT = Path(__file__).resolve().parents[2]
DOCS = ROOT / "docs"

Files = Iterator[tuple[Path, str | None]]


class CannotGenerate(Exception):
    """A source is unusable, or a page has no place for something. The message says what to do."""


def with_sections(page: str, sections: Mapping[str, str]) -> str:
    """Return a page with new text between each `<!-- begin NAME: ... -->` and `<!-- end NAME -->`."""
    for name, text in sections.items():
        found = re.search(rf"<!-- begin {name}:.*?-->\n(.*?)<!-- end {name} -->", page, re.DOTALL)
        if found is None:
            raise CannotGenerate(f"the page has no section {name!r}")
        page = page[: found.start(1)] + text + page[found.end(1) :]
    return page


def with_values(page: str, values: Mapping[str, str], old: str) -> str:
    """Return a page with new values in its tables. `old` matches the start of the cell after a name."""
    for name, value in values.items():
        found = re.search(rf"\| {re.escape(name)} \| ({old})", page)
        if found is None:
            raise CannotGenerate(f"the page needs a row `| {name} | {value} |`")
        page = page[: found.start(1)] + value + page[found.end(1) :]
    return page


def refresh(generators: Iterable[Callable[[], Files]], *, check: bool = False) -> int:
    """Write the files that are stale, or only name them. Return the exit code."""
    problems = []
    for files in generators:
        try:
            for path, text in files():
                if text == (path.read_text() if path.exists() else None):
                    continue
                name = path.relative_to(ROOT) if path.is_relative_to(ROOT) else path
                if check:
                    problems.append(f"{name}: stale; run `make generate`")
                else:
                    _write(path, text)
                    print(f"{name}: {'deleted' if text is None else 'written'}")
        except CannotGenerate as error:
            problems.append(f"{files.__module__}: {error}")
    for problem in problems:
        print(problem, file=sys.stderr)
    return 1 if problems else 0


def _write(path: Path, text: str | None) -> None:
    if text is None:
        path.unlink()
    else:
        path.parent.mkdir(parents=True, exist_ok=True)
        path.write_text(text)
