"""Generates the tables of docs/reference/errors.md from the docstrings of the errors and the reasons."""

from __future__ import annotations

import ast
import inspect
from collections.abc import Iterator
from itertools import pairwise

from quorumlog.client.base import errors
from quorumlog.proto.reason import Reason, Status
from tools.generate import DOCS, CannotGenerate, Files, with_sections
from tools.generate.markdown import prose, table

PAGE = DOCS / "reference" / "errors.md"


def _class_rows(parent: type[errors.QuorumlogError]) -> Iterator[tuple[str, ...]]:
    """Yield a row for each subclass, followed by the rows of its own subclasses."""
    base = "" if parent is errors.QuorumlogError else f"`{parent.__name__}`"
    for error in parent.__subclasses__():
        if error.__module__ == errors.__name__:
            meaning = prose((error.__doc__ or "").partition("\n")[0])
            yield f"`{error.__name__}`", base, f"`{error.code}`", "yes" if error.retriable else "no", meaning
            yield from _class_rows(error)


def _reason_docstrings() -> Iterator[tuple[str, str]]:
    """Yield each reason with the string below it, which Python does not keep at run time."""
    (definition,) = ast.parse(inspect.getsource(Reason)).body
    for statements in pairwise(ast.iter_child_nodes(definition)):
        match statements:
            case ast.Assign([ast.Name(name)]), ast.Expr(ast.Constant(str(text))):
                yield name, text


def _reason_rows() -> Iterator[tuple[str, ...]]:
    docstrings = dict(_reason_docstrings())
    for reason in Reason:
        if reason.name not in docstrings:
            raise CannotGenerate(f"add a docstring below {reason.name} in proto/reason.py")
        advice, _, metadata = prose(docstrings[reason.name]).partition(" Metadata: ")
        yield f"`{reason.value}`", Status(reason.status).name, advice, metadata.removesuffix(".")


def files() -> Files:
    """Yield the page."""
    classes = _class_rows(errors.QuorumlogError)
    sections = {
        "classes": table(("Class", "Subclass of", "`code`", "`retriable`", "Meaning"), classes),
        "reasons": table(("Reason", "gRPC code", "Meaning, and what to do", "Metadata"), _reason_rows()),
    }
    yield PAGE, with_sections(PAGE.read_text(), sections)
