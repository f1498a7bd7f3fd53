"""Finds a node's log calls in its source, because most events need a fault to occur.

The compatibility tests also run this file with the last release, so it imports nothing from `tools`.
"""

from __future__ import annotations

import ast
import json
import logging
import re
from collections.abc import Iterator
from importlib import import_module
from pathlib import Path
from typing import NamedTuple

_METHODS = ("debug", "info", "warning", "error", "exception", "critical", "log")


class LogCall(NamedTuple):
    """A call of a logger's method, with the message before its values are inserted."""

    logger: str
    method: str
    template: str


def log_calls() -> Iterator[LogCall]:
    """Yield each log call of the quorumlog that this process imports."""
    for package in ("quorumlog.node", "quorumlog.raft", "quorumlog.storage", "quorumlog.proto"):
        top = Path(import_module(package).__path__[0])
        for file in sorted(top.rglob("*.py")):
            module = ".".join((package, *file.relative_to(top).with_suffix("").parts))
            yield from _calls_in(module.removesuffix(".__init__"), file.read_text())


def json_lines() -> list[dict[str, str]]:
    """Return the line of the JSON log that each call would write."""
    from quorumlog.node.logs.output import _Json

    formatter = _Json("n1")
    records = (logging.makeLogRecord({"name": each.logger, "msg": each.template}) for each in log_calls())
    return [json.loads(formatter.format(record)) for record in records]


def _calls_in(module: str, source: str) -> Iterator[LogCall]:
    if "logging" not in source or module.endswith(".logs.audit"):  # its callers name the events
        return
    named = re.search(r'^logger = logging.getLogger\("([\w.]+)"\)', source, re.MULTILINE)
    for node in ast.walk(ast.parse(source)):
        match node:
            case ast.Call(ast.Attribute(owner, method), [_, *_] as arguments) if method in _METHODS:
                if ast.unparse(owner) == "math":
                    continue
                where, template = f"{module}:{node.lineno}", arguments[method == "log"]
                assert ast.unparse(owner) == "logger", f"{where}: expected the module's `logger`"
                assert isinstance(template, ast.Constant), f"{where}: values belong in the arguments"
                yield LogCall(named[1] if named else module, method, str(template.value))
            case ast.Assign([ast.Name("message")], ast.Constant(text)) if module.endswith(".logs.output"):
                yield LogCall(module, "warning", str(text))  # the handler's own notice


if __name__ == "__main__":
    print(json.dumps(json_lines()))
