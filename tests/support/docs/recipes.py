"""Loads the code that readers copy, so that tests run the very text of a page or an example."""

from __future__ import annotations

import ast
import importlib.util
import sys
from pathlib import Path
from types import ModuleType
from typing import Any

from tests.support.docs.pages import TOP, blocks


def definitions(page: Path, marker: str) -> dict[str, Any]:
    """Return the imports, functions and classes of the page's one block that contains `marker`."""
    (block,) = [each for each in blocks(page) if marker in each.text]
    module = ast.parse(block.text)
    kinds = ast.Import | ast.ImportFrom | ast.FunctionDef | ast.ClassDef
    module.body = [each for each in module.body if isinstance(each, kinds)]
    names: dict[str, Any] = {}
    exec(compile(module, block.where, "exec"), names)
    return names


def example(name: str) -> ModuleType:
    """Import a program of examples/."""
    spec = importlib.util.spec_from_file_location(f"example_{name}", TOP / "examples" / f"{name}.py")
    module = sys.modules[spec.name] = importlib.util.module_from_spec(spec)  # dataclasses look it up
    spec.loader.exec_module(module)
    return module
