"""One planted bug."""

from __future__ import annotations

import ast
from collections.abc import Sequence
from dataclasses import dataclass, field
from pathlib import Path


class CannotPlant(Exception):
    """The code has changed: the mutant's function or text is not there exactly once."""


@dataclass(frozen=True, slots=True)
class Runs:
    """Random runs that should notice: so many seeds from `first` on, of one mix of faults."""

    mix: str | None = None  # None: the seed's own
    seeds: int = 300
    nodes: int = 3
    first: int = 0


@dataclass(frozen=True, slots=True)
class Edit:
    """A replacement by function and text, so that code may move around it."""

    path: str  # of the file, in the repository
    function: str  # dotted: Class.method, or a function of the module
    before: str  # occurs exactly once in the function's source
    after: str

    def planted(self, source: str) -> str:
        """Return a file's source with the edit in it. Raises CannotPlant."""
        start, end = self._extent(source)
        lines = source.splitlines(keepends=True)
        body = "".join(lines[start:end])
        if body.count(self.before) != 1:
            count = body.count(self.before)
            raise CannotPlant(
                f"{self.path}: expected the text once in {self.function}, found it {count} times"
            )
        changed = body.replace(self.before, self.after)
        return "".join(lines[:start]) + changed + "".join(lines[end:])

    def _extent(self, source: str) -> tuple[int, int]:
        """Return the lines of the function, the first included and the last excluded, from 0."""
        node: ast.AST = ast.parse(source)
        for name in self.function.split("."):
            found = [
                child
                for child in ast.iter_child_nodes(node)
                if isinstance(child, ast.FunctionDef | ast.AsyncFunctionDef | ast.ClassDef)
                and child.name == name
            ]
            if len(found) != 1:
                raise CannotPlant(f"{self.path}: expected one {self.function}, found {len(found)}")
            node = found[0]
        assert isinstance(node, ast.FunctionDef | ast.AsyncFunctionDef | ast.ClassDef)
        assert node.end_lineno is not None
        return node.lineno - 1, node.end_lineno


@dataclass(frozen=True, slots=True)
class Mutant:
    """A bug: one Edit, and `also` those that disable a second guard or an assertion against it.

    A side that cannot notice has a reason in `unseen`: "tests" or "runs" -> why.
    """

    name: str
    path: str
    function: str
    before: str
    after: str
    tests: Sequence[str]  # arguments of pytest
    runs: Runs = Runs()
    unseen: dict[str, str] = field(default_factory=dict)
    also: Sequence[Edit] = ()

    def planted(self, root: Path) -> dict[Path, str]:
        """Return the files of the checkout at `root` that change, with their new text. Raises CannotPlant."""
        sources: dict[Path, str] = {}
        for edit in (Edit(self.path, self.function, self.before, self.after), *self.also):
            file = root / edit.path
            sources[file] = edit.planted(sources.get(file) or file.read_text("utf-8"))
        return sources
