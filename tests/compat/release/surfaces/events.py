"""The events of the JSON log. Most need a fault, so this reads the log calls, and formats a line for each."""

from __future__ import annotations

import ast
import json
import logging
import re
from collections.abc import Iterator
from importlib import import_module
from pathlib import Path

_METHODS = ("debug", "info", "warning", "error", "exception", "critical", "log")


def surface() -> list[dict[str, str]]:
    """Return a log line for each log call of the quorumlog that this process imports."""
    from quorumlog.node.logs.output import _Json

    formatter, lines = _Json("n1"), []
    for package in ("quorumlog.node", "quorumlog.raft", "quorumlog.storage", "quorumlog.proto"):
        top = Path(import_module(package).__file__).parent
        for file in sorted(top.rglob("*.py")):
            module = ".".join((package, *file.relative_to(top).with_suffix("").parts))
            for logger, template in calls(module.removesuffix(".__init__"), file.read_text()):
                lines.append(
                    json.loads(formatter.format(logging.makeLogRecord({"name": logger, "msg": template})))
                )
    return lines


def calls(module: str, source: str) -> Iterator[tuple[str, str]]:
    """Yield the logger and the message of each log call in a module."""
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
                yield named[1] if named else module, template.value
            case ast.Assign([ast.Name("message")], ast.Constant(text)) if module.endswith(".logs.output"):
                yield module, text  # the handler's own notice


if __name__ == "__main__":
    print(json.dumps(surface()))
