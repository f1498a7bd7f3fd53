"""Generates client/sync.py from the asynchronous classes.

For each public method of an asynchronous class there is one with the same arguments and docstring, which runs
it on the event loop's thread. sync.py.in has the methods that need more.
"""

from __future__ import annotations

import ast
import re
import subprocess
import sys
from collections.abc import Iterator
from itertools import chain
from pathlib import Path

from tools.generate import ROOT, Files

CLIENT = ROOT / "quorumlog" / "client"
TARGET = CLIENT / "sync.py"
TEMPLATE = CLIENT / "sync.py.in"
# Class of the template -> the files of its asynchronous twin and of the twin's base classes.
TWINS = {
    "Producer": ["producer/producer.py"],
    "Consumer": ["consumer/consumer.py"],
    "KeyConsumer": ["reads/key_consumer.py"],
    "Transaction": ["transaction/transaction.py"],
    "Outbox": ["transaction/outbox.py"],
    "Processor": ["transaction/processor.py"],
    "Job": ["queue/job.py"],
    "Queue": ["queue/queue.py"],
    "Table": ["table/table.py"],
    "Client": ["aio.py", "admin/topics.py", "admin/groups.py", "admin/cluster.py"],
}
# The differences in signatures and docstrings.
CHANGES = {
    r"\basync (def|with|for)\b": r"\1",
    r"\bawait ": "",
    r"\bAsync(Client|Producer|Consumer|Transaction|Outbox|Processor|Queue|Job|Table|Scan|Iterator)\b": r"\1",
    r"\bAsyncKeyConsumer\b": "KeyConsumer",
}
# The helper of the template that gives a generated method its WaitLimit. The first pattern that matches wins.
LIMITS = {
    r"Client\.(sum_segments|compare_replicas|read_key|read_last)": "_reads",
    r"Consumer\.(start|subscribe|assign)|Table\.count": "_reads",
    r"Client\.(trim_topic|seek_group|redrive_group)|Outbox\..*|Queue\.send": "_writes",
    r"Client\.((list|describe|check|measure|peek)_.*|status|diagnose|settings|members)": "_read",
    r"Client\.((beginning|end)_offsets|offsets_for_time|group_offsets_at)": "_read",
    r"Consumer\.(?!commit$).*|Transaction\.outcome": "_read",
    r".*": "_write",  # an unknown outcome is never wrong
}

Method = ast.FunctionDef | ast.AsyncFunctionDef


class Source:
    """A Python file, as text and as a tree."""

    def __init__(self, path: Path) -> None:
        text = path.read_text()
        self._lines = text.splitlines()
        self.tree = ast.parse(text)

    def lines(self, first: int, last: int) -> str:
        """Return lines, counted from 1, the last one included."""
        return "\n".join(self._lines[first - 1 : last])

    def imports(self) -> str:
        """Return the import statements."""
        found = (node for node in self.tree.body if isinstance(node, ast.Import | ast.ImportFrom))
        return "\n".join(map(ast.unparse, found))

    @property
    def twin(self) -> ast.ClassDef:
        """The file's asynchronous class."""
        classes = (node for node in self.tree.body if isinstance(node, ast.ClassDef))
        return next(each for each in classes if each.name.startswith("Async"))

    def public_methods(self) -> Iterator[Method]:
        """Yield the constructor and the public methods of that class."""
        for method in self.twin.body:
            if isinstance(method, Method) and (method.name == "__init__" or not method.name.startswith("_")):
                yield method


def files() -> Files:
    """Yield sync.py."""
    template = Source(TEMPLATE)
    twins = {name: [Source(CLIENT / path) for path in paths] for name, paths in TWINS.items()}
    parts = [ast.get_source_segment(TEMPLATE.read_text(), template.tree.body[0]) or ""]
    parts.append("from __future__ import annotations")
    parts += [source.imports() for source in chain([template], *twins.values())]
    for node in template.tree.body[1:]:
        if isinstance(node, ast.ClassDef) and node.name in twins:
            parts.append(_class(template, node, twins[node.name]))
        elif not isinstance(node, ast.Import | ast.ImportFrom):
            parts.append(_with_comments(template, node))
    yield TARGET, _tidy("\n\n".join(parts) + "\n")


def _class(template: Source, node: ast.ClassDef, twins: list[Source]) -> str:
    written = {method.name: method for method in node.body if isinstance(method, Method)}
    own = [each for name, each in written.items() if name.startswith("_") and name != "__init__"]
    source, described = (template, node) if ast.get_docstring(node) else (twins[0], twins[0].twin)
    docstring = source.lines(described.body[0].lineno, described.body[0].end_lineno or 0)
    docstring = docstring if source is template else _blocking(docstring)
    parts = [f"{template.lines(node.lineno, node.lineno)}\n{docstring}"]
    if "__init__" in written and node.name != "Client":  # whose constructor is its twin's
        own.insert(0, written["__init__"])
    parts += [_with_comments(template, method) for method in own]
    for twin in twins:
        for method in twin.public_methods():
            if method.name != "__init__" or node.name == "Client":
                parts.append(_method(node.name, method, twin, written.get(method.name), template))
    return "\n\n".join(parts)


def _method(name: str, method: Method, twin: Source, written: Method | None, template: Source) -> str:
    """Return a method with the signature and docstring of its twin, and its own body."""
    if "    @overload" in _decorators(method):
        return _blocking("\n".join([*_decorators(method), twin.lines(method.lineno, method.end_lineno or 0)]))
    docstring = method.body[0]
    head = _blocking("\n".join([*_decorators(method), twin.lines(method.lineno, docstring.end_lineno or 0)]))
    inner = f"self._{name.lower()}.{method.name}"
    if written is not None:
        body = template.lines(written.lineno + 1, written.end_lineno or 0)
        body = body.replace("ARGUMENTS", _arguments(method))
    elif _decorators(method):
        body = f"        return {inner}"
    elif isinstance(method, ast.FunctionDef):  # it waits for nothing, and touches nothing of the loop's
        body = f"        {inner}({_arguments(method)})"
    else:
        returns = "" if ast.unparse(method.returns or ast.Constant(None)) == "None" else "return "
        body = f"        {returns}self._thread.run({inner}({_arguments(method)}), {_limit(name, method)})"
    return f"{head}\n{body}"


def _limit(name: str, method: Method) -> str:
    helper = next(each for pattern, each in LIMITS.items() if re.fullmatch(pattern, f"{name}.{method.name}"))
    if any(each.arg == "timeout_ms" for each in (*method.args.args, *method.args.kwonlyargs)):
        return f"{helper}(self._{name.lower()}, timeout_ms)"
    return f"{helper}(self._{name.lower()})"


def _blocking(text: str) -> str:
    for pattern, new in CHANGES.items():
        text = re.sub(pattern, new, text)
    return text


def _decorators(method: Method) -> list[str]:
    return [f"    @{ast.unparse(each)}" for each in method.decorator_list]


def _arguments(method: Method) -> str:
    """Return a method's arguments as a call hands them on."""
    given = method.args
    parts = [each.arg for each in given.args if each.arg != "self"]
    parts += [f"*{given.vararg.arg}"] if given.vararg is not None else []
    parts += [f"{each.arg}={each.arg}" for each in given.kwonlyargs]
    return ", ".join(parts)


def _with_comments(source: Source, node: ast.stmt) -> str:
    """Return a statement with its decorators and the comments right above it."""
    first = node.lineno
    while source.lines(first - 1, first - 1).strip().startswith(("#", "@")):
        first -= 1
    return source.lines(first, node.end_lineno or 0)


def _tidy(text: str) -> str:
    """Drop imports that nothing uses, and format."""
    ruff = [sys.executable, "-m", "ruff"]
    stdin = ["--stdin-filename", str(TARGET), "-"]
    for command in (["check", "--quiet", "--fix", "--select", "F401,I001"], ["format"]):
        done = subprocess.run(
            [*ruff, *command, *stdin], input=text, stdout=subprocess.PIPE, text=True, check=True
        )
        text = done.stdout
    return text
