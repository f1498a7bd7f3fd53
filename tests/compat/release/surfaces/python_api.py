"""The public Python API: `python python_api.py SOURCE` prints the facts about each public name.

Public is every name that the README, docs/ or examples/ in SOURCE mention or import, with the contents of
such modules and the members of such classes. It uses introspection, because the package exports lazily.
"""

from __future__ import annotations

import ast
import enum
import inspect
import json
import pkgutil
import re
import sys
import textwrap
import warnings
from collections.abc import Iterable, Iterator
from functools import cache
from importlib import import_module, metadata
from inspect import Parameter
from itertools import zip_longest
from pathlib import Path
from typing import Any

Facts = dict[str, Any]

_MISSING = object()
_POSITIONAL = ("POSITIONAL_ONLY", "POSITIONAL_OR_KEYWORD")
_STARS = {"VAR_POSITIONAL": "*", "VAR_KEYWORD": "**"}
_FIXTURE_MARKS = ("_fixture_function_marker", "_pytestfixturefunction")  # since pytest 8.4, and before
_KEYWORD = ("POSITIONAL_OR_KEYWORD", "KEYWORD_ONLY")
# Special methods that no call of a program depends on. `__init__` is covered by the signature of the class.
_IMPLEMENTATION = {
    "__init__",
    "__post_init__",
    "__new__",
    "__getattr__",
    "__setattr__",
    "__delattr__",
    "__del__",
}


def documented(source: Path) -> set[str]:
    """Return the dotted names that the pages and examples use, including some that are not Python's."""
    files = [source / "README.md", *(source / "docs").rglob("*.md"), *(source / "examples").glob("*.py")]
    text = "\n".join(file.read_text() for file in files)
    names = {"quorumlog", *re.findall(r"\bquorumlog(?:\.[A-Za-z]\w*)+", text)}
    for module, imported in re.findall(r"from (quorumlog[\w.]*) import (\([^)]*\)|[\w, ]+)", text):
        names |= {f"{module}.{name}" for name in re.findall(r"\w+", imported)}
    modules = {name.rpartition(".")[0] for name in names if _find(name) is not _MISSING}
    return names | {name for name in modules if hasattr(_find(name), "__all__")}


def surface(roots: Iterable[str]) -> dict[str, Facts]:
    """Return the facts about those of `roots` that exist, and about the public names in them."""
    names = {name: each for root in roots for name, each in _expand(root)}
    classes = {each: name for name, each in sorted(names.items()) if inspect.isclass(each)}
    found = {name: _facts(each) for name, each in sorted(names.items())}
    for name, each in names.items():
        if inspect.isclass(each):
            ancestors = (classes.get(base, f"{base.__module__}.{base.__name__}") for base in each.__mro__[1:])
            found[name]["bases"] = [
                base for base in ancestors if base in names or base.startswith("builtins.")
            ]
    return found


def fixtures() -> list[str]:
    """Return the names of the fixtures that installing the package gives to pytest."""
    plugins = metadata.distribution("quorumlog").entry_points.select(group="pytest11")
    members = (member for plugin in plugins for member in vars(plugin.load()).items())
    return [
        name
        for name, each in members
        if name[0] != "_" and any(hasattr(each, mark) for mark in _FIXTURE_MARKS)
    ]


def breaks(released: dict[str, Facts]) -> list[str]:
    """Return a line for each fact of a release that is not true in this process."""
    with warnings.catch_warnings():
        warnings.simplefilter("ignore", DeprecationWarning)  # a deprecated name still works
        gone = {name for name in released if _find(name) is _MISSING}
        return [
            f"{name}: {problem}"
            for name, old in released.items()
            if name.rpartition(".")[0] not in gone
            for problem in (["is gone"] if name in gone else _changes(old, _find(name)))
        ]


def _changes(old: Facts, each: Any) -> Iterator[str]:
    new = _facts(each)
    for key in ("kind", "value"):
        if key in old and old[key] != new.get(key):
            yield f"{key} was {old[key]}, is {new.get(key)}"
    for position, (was, now) in enumerate(zip_longest(old.get("fields", ()), new.get("fields", ()))):
        if "fields" in old and was != now:
            yield f"tuple field {position} was {was or 'absent'}, is {now or 'absent'}"
    yield from (f"__all__ lacks {name}" for name in old.get("all", ()) if name not in new.get("all", ()))
    for base in old.get("bases", ()):
        if _find(base) not in (_MISSING, *getattr(each, "__mro__", ())):  # a missing base has its own line
            yield f"is no subclass of {base}"
    if "parameters" in old and "parameters" in new:
        yield from _parameter_changes(old["parameters"], new["parameters"])


def _parameter_changes(old: list[list[Any]], new: list[list[Any]]) -> Iterator[str]:
    by_name, matched = {each[0]: each for each in new}, set()
    for position, (name, kind, default) in enumerate(old):
        if kind in _STARS:
            now = next((each for each in new if each[1] == kind), None)
        elif kind == "POSITIONAL_ONLY":
            now = new[position] if position < len(new) else None
        else:
            now = by_name.get(name)
        if now is None:
            yield f"parameter {_STARS.get(kind, '')}{name} is gone"
            continue
        matched.add(now[0])
        if kind in _POSITIONAL and (now[1] not in _POSITIONAL or new.index(now) != position):
            yield f"parameter {name} is no longer at position {position}"
        if kind in _KEYWORD and now[1] not in _KEYWORD:
            yield f"parameter {name} is no longer a keyword"
        if default is not None and now[2] != default:
            yield f"the default of {name} was {default}, is {now[2] or 'gone'}"
    for name, kind, default in new:
        if name not in matched and default is None and kind not in _STARS:
            yield f"parameter {name} is new and required"


def _expand(name: str) -> Iterator[tuple[str, Any]]:
    each = _find(name)
    if each is _MISSING:
        return
    yield name, each
    if inspect.ismodule(each):
        own = (
            key for key, value in vars(each).items() if getattr(value, "__module__", None) == each.__name__
        )
        for key in getattr(each, "__all__", None) or [key for key in own if key[0] != "_"]:
            yield from _expand(f"{name}.{key}")
    elif inspect.isclass(each):
        yield from ((f"{name}.{key}", _find(f"{name}.{key}")) for key in _members(each))


def _find(name: str) -> Any:
    """Return the object with this dotted name; None for an attribute that only instances have."""
    try:
        return pkgutil.resolve_name(_with_colon(name))
    except (AttributeError, ImportError, ValueError):
        parent, _, key = name.rpartition(".")
        owner = _find(parent) if parent else None
        return None if inspect.isclass(owner) and key in _members(owner) else _MISSING


def _with_colon(name: str) -> str:
    """Mark where the module's name ends. Otherwise each member of a class costs a failing import."""
    module, *rest = name.split(".")
    while rest and _is_module(f"{module}.{rest[0]}"):
        module += f".{rest.pop(0)}"
    return f"{module}:{'.'.join(rest)}"


@cache
def _is_module(name: str) -> bool:
    try:
        import_module(name)
    except ImportError:
        return False
    return True


@cache
def _members(cls: type) -> set[str]:
    """Return the public members that the package defines, including the attributes of instances."""
    found = set()
    for each in cls.__mro__:
        if each.__module__.partition(".")[0] == cls.__module__.partition(".")[0] != "builtins":
            special = {
                key
                for key, value in vars(each).items()
                if re.fullmatch(r"__\w+__", key) and inspect.isfunction(value)
            }
            plain = {*vars(each), *inspect.get_annotations(each), *_assigned(each)}
            found |= special - _IMPLEMENTATION | {key for key in plain if key[0] != "_"}
    return found


def _assigned(cls: type) -> set[str]:
    try:
        tree = ast.parse(textwrap.dedent(inspect.getsource(vars(cls)["__init__"])))
    except (KeyError, OSError, TypeError):  # inherited or generated
        return set()
    stored = (
        node for node in ast.walk(tree) if isinstance(node, ast.Attribute) and isinstance(node.ctx, ast.Store)
    )
    return {node.attr for node in stored if ast.unparse(node.value) == "self"}


def _facts(each: Any) -> Facts:
    if inspect.ismodule(each):
        return {"all": list(getattr(each, "__all__", ()))}
    if isinstance(each, enum.Enum):
        return {"value": repr(each.value)}
    if inspect.isclass(each):
        fields = {"fields": list(each._fields)} if hasattr(each, "_fields") else {}  # programs unpack a tuple
        return {"kind": "class", **fields, **({} if issubclass(each, enum.Enum) else _signature(each))}
    if inspect.isroutine(each) and callable(each):
        return {"kind": "coroutine" if inspect.iscoroutinefunction(each) else "function", **_signature(each)}
    return {"kind": "attribute"}


def _signature(each: Any) -> Facts:
    try:
        parameters = inspect.signature(each).parameters.values()
    except ValueError:  # inherited from a class that is written in C
        return {}
    return {"parameters": [[each.name, each.kind.name, _default(each.default)] for each in parameters]}


def _default(value: object) -> str | None:
    if value is Parameter.empty:
        return None
    return type(value).__name__ if " at 0x" in repr(value) else repr(value)


if __name__ == "__main__":
    print(json.dumps({"names": surface(documented(Path(sys.argv[1]))), "fixtures": fixtures()}))
