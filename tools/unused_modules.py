"""Finds the modules of the package that nothing imports. tools/lint.py reports them.

A module is in use if a chain of imports leads to it from one of these:

- an entry point or a package of data files in pyproject.toml, or a `__main__` module;
- the manual and the examples, which stand for the programs of users;
- the benchmarks and the tools.

Tests do not count. A string that names a module counts as an import, because commands and child processes are
loaded that way.
"""

from __future__ import annotations

import ast
import re
import tomllib
from collections.abc import Iterator, Mapping
from importlib.util import resolve_name
from pathlib import Path
from typing import Final

PACKAGE: Final = "quorumlog"
_USERS: Final = ("README.md", "docs/**/*.md", "examples/**/*.py", "bench/**/*.py", "tools/**/*.py")
_DOTTED: Final = re.compile(rf"\b{PACKAGE}(?:\.\w+)+")
_FROM_IMPORT: Final = re.compile(rf"\bfrom ({PACKAGE}[\w.]*) import (\([^)]*\)|.*)")
_LAZY_TARGET: Final = re.compile(r"([\w.]+):\w+")  # "module:name", relative to the package of its file


def unused_modules(root: Path) -> Iterator[str]:
    """Yield a message for each module of the repository at `root` that is not in use."""
    project = tomllib.loads((root / "pyproject.toml").read_text())
    setuptools = project["tool"]["setuptools"]
    paths = dict(_modules(root, setuptools["package-dir"]))
    groups = [project["project"].get("scripts", {}), *project["project"].get("entry-points", {}).values()]
    pending = [target.partition(":")[0] for group in groups for target in group.values()]
    pending += setuptools.get("package-data", ())
    pending += [name for name in paths if name.endswith(".__main__")]
    pending += [name for each in _USERS for page in root.glob(each) for name in _shown(page.read_text())]
    used: set[str] = set()
    while pending:
        if (name := pending.pop()) and name not in used:
            used.add(name)
            pending.append(name.rpartition(".")[0])  # its package, or the module that has this attribute
            pending += _imported(name, paths[name]) if name in paths else ()
    for name in sorted(paths.keys() - used):
        yield f"{paths[name].relative_to(root).as_posix()}: nothing imports this module: delete it"


def _modules(root: Path, folders: Mapping[str, str]) -> Iterator[tuple[str, Path]]:
    """Yield the name and the file of each module. rglob() does not follow the links between the folders."""
    for package, folder in folders.items():
        for path in (root / folder).rglob("*.py"):
            parts = path.relative_to(root / folder).with_suffix("").parts
            yield ".".join((package, *parts)).removesuffix(".__init__"), path


def _shown(text: str) -> Iterator[str]:
    """Yield the names that a page or a program outside the package may load as modules."""
    yield from _DOTTED.findall(text)
    for module, names in _FROM_IMPORT.findall(text):
        yield from (f"{module}.{name}" for name in re.findall(r"\w+", names))


def _imported(name: str, path: Path) -> Iterator[str]:
    """Yield the names that a module may load as modules."""
    package = name if path.name == "__init__.py" else name.rpartition(".")[0]
    for node in ast.walk(ast.parse(path.read_text())):
        match node:
            case ast.Import(names):
                yield from (each.name for each in names)
            case ast.ImportFrom(module, names, level):
                base = resolve_name("." * level + (module or ""), package)
                yield from (f"{base}.{each.name}" for each in names)
            case ast.JoinedStr([ast.FormattedValue(ast.Name("__package__")), ast.Constant(str(text))]):
                yield package + text
            case ast.Constant(str(text)) if _DOTTED.fullmatch(text):
                yield text
            case ast.Constant(str(text)) if target := _LAZY_TARGET.fullmatch(text):
                yield f"{package}.{target[1]}"
