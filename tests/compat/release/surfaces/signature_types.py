"""The types that public signatures name: `python signature_types.py NAME...` prints them for these names.

A program needs the types that a function takes, and may name those that it returns. So they are public, and
so are the types in their own signatures and public attributes, including inherited ones.

The annotations are read from the source, because many name a type that only a type checker imports, and
because a type alias does not know its own name.
"""

from __future__ import annotations

import ast
import inspect
import json
import pkgutil
import sys
from collections import deque
from collections.abc import Iterable, Iterator
from contextlib import suppress
from functools import cache
from importlib import import_module
from importlib.util import resolve_name
from pathlib import Path
from typing import NamedTuple

_FUNCTIONS = (ast.FunctionDef, ast.AsyncFunctionDef)


class _Place(NamedTuple):
    """Where a class, a function or a type alias is defined."""

    module: str
    name: str

    def __str__(self) -> str:
        return f"{self.module}:{self.name}"


def surface(roots: Iterable[str]) -> dict[str, str]:
    """Map each type of the package that `roots` lead to, as `module:name`, to a definition that names it.

    The roots themselves are left out. They have a public path, so the modules that define them may move.
    """
    offered = {place for root in roots for place in _places_of_root(root)}
    queue, seen = deque(sorted(offered)), set(offered)
    found: dict[str, str] = {}
    while queue:
        owner = queue.popleft()
        definition = _bindings(owner.module).get(owner.name)
        named = [each for node in _signatures(definition) for each in _places(owner.module, node)]
        # A base class contributes its members, but a program has no need to import it.
        bases = [each for node in getattr(definition, "bases", ()) for each in _places(owner.module, node)]
        for place in named:
            if place not in offered and _is_public(place.name):
                found.setdefault(str(place), str(owner))
        for place in (*named, *bases):
            if place not in seen:
                seen.add(place)
                queue.append(place)
    return found


def missing(paths: Iterable[str]) -> list[str]:
    """Return the types that this process cannot import from these paths."""
    return [path for path in paths if not _exists(path)]


def _exists(path: str) -> bool:
    try:
        pkgutil.resolve_name(path)
    except (AttributeError, ImportError):
        return False
    return True


def _places_of_root(root: str) -> Iterator[_Place]:
    with suppress(AttributeError, ImportError):  # an attribute that only instances have
        each = pkgutil.resolve_name(root)
        is_defined = inspect.isclass(each) or inspect.isfunction(each)
        if is_defined and _is_same_package(each.__module__, root):
            yield _Place(each.__module__, each.__qualname__.partition(".")[0])
        elif not inspect.ismodule(each) and _is_module((parts := root.rpartition("."))[0]):  # a type alias
            yield from _resolve(parts[0], parts[2])


def _is_same_package(one: str, other: str) -> bool:
    return one.partition(".")[0] == other.partition(".")[0]


def _is_public(name: str) -> bool:
    return not name.startswith("_") or name.endswith("__")


def _signatures(definition: object) -> Iterator[ast.AST | None]:
    """Yield the expressions that say what a definition takes, returns or holds."""
    if isinstance(definition, _FUNCTIONS):
        yield from (each.annotation for each in ast.walk(definition.args) if isinstance(each, ast.arg))
        yield definition.returns
    elif isinstance(definition, ast.Assign | ast.AnnAssign):  # a type alias
        yield definition.value
    elif isinstance(definition, ast.ClassDef):
        for member in definition.body:
            if isinstance(member, _FUNCTIONS) and _is_public(member.name):
                yield from _signatures(member)
            elif isinstance(member, ast.AnnAssign) and _is_public(ast.unparse(member.target)):
                yield member.annotation
        yield from _instance_attributes(definition)


def _instance_attributes(definition: ast.ClassDef) -> Iterator[ast.AST]:
    """Yield the annotation of each public `self.name`, or else what is called to make its value."""
    for node in ast.walk(definition):
        if isinstance(node, ast.AnnAssign) and _is_public_attribute(node.target):
            yield node.annotation
        elif isinstance(node, ast.Assign) and any(map(_is_public_attribute, node.targets)):
            yield from [node.value.func] if isinstance(node.value, ast.Call) else []


def _is_public_attribute(node: ast.AST) -> bool:
    return isinstance(node, ast.Attribute) and ast.unparse(node.value) == "self" and _is_public(node.attr)


def _places(module: str, node: ast.AST | None) -> Iterator[_Place]:
    """Yield the types of the package in an expression of `module`."""
    if isinstance(node, ast.Name | ast.Attribute):
        yield from _resolve(module, ast.unparse(node))
    elif isinstance(node, ast.Constant) and isinstance(node.value, str):
        with suppress(SyntaxError):
            yield from _places(module, ast.parse(node.value, mode="eval"))
    elif node is not None:
        for child in ast.iter_child_nodes(node):
            yield from _places(module, child)


def _resolve(module: str, dotted: str) -> Iterator[_Place]:
    """Follow imports to the class or type alias that a name means in `module`."""
    name, _, rest = dotted.partition(".")
    bound = _bindings(module).get(name)
    if isinstance(bound, _Place):
        if not _is_same_package(bound.module, module):
            return
        if _is_module(f"{bound.module}.{bound.name}") and bound.name not in _definitions(bound.module):
            yield from _resolve(f"{bound.module}.{bound.name}", rest)
        else:
            yield from _resolve(bound.module, f"{bound.name}.{rest}")
    elif isinstance(bound, _FUNCTIONS):  # it made the value of an attribute
        yield from _places(module, bound.returns)
    elif bound is not None:
        if not name.isupper():  # a constant, or a type variable
            yield _Place(module, name)
    elif inspect.isclass(each := getattr(import_module(module), name, None)):  # generated, or exported lazily
        if module.endswith("_pb2"):
            yield _Place(module, name)
        elif _is_same_package(each.__module__, module):
            yield _Place(each.__module__, each.__name__)


@cache
def _is_module(name: str) -> bool:
    try:
        import_module(name)
    except ModuleNotFoundError:
        return False
    return True


def _definitions(module: str) -> set[str]:
    return {name for name, bound in _bindings(module).items() if not isinstance(bound, _Place)}


@cache
def _bindings(module: str) -> dict[str, ast.AST | _Place]:
    """Map each global name of a module to the statement that defines it, or to what it imports."""
    loaded = import_module(module)
    found: dict[str, ast.AST | _Place] = {}
    for node in _statements(ast.parse(Path(inspect.getfile(loaded)).read_text())):
        if isinstance(node, ast.ImportFrom):
            source = resolve_name("." * node.level + (node.module or ""), loaded.__package__)
            found |= {each.asname or each.name: _Place(source, each.name) for each in node.names}
        elif isinstance(node, (ast.ClassDef, *_FUNCTIONS)):
            found[node.name] = node
        elif isinstance(node, ast.Assign):
            found[ast.unparse(node.targets[0])] = node
        elif isinstance(node, ast.AnnAssign):
            found[ast.unparse(node.target)] = node
    return found


def _statements(parent: ast.AST) -> Iterator[ast.AST]:
    """Yield the statements at the top level of a module, including those in `if` and `try`."""
    for node in ast.iter_child_nodes(parent):
        yield from _statements(node) if isinstance(node, ast.If | ast.Try) else [node]


if __name__ == "__main__":
    print(json.dumps(surface(sys.argv[1:])))
