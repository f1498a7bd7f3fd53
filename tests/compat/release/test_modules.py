"""What a release offered by `__all__`, `python -m` or an alias is still at its path."""

import ast
import json
import pkgutil
from importlib import import_module
from importlib.util import find_spec
from pathlib import Path

import pytest

from tests.compat.previous import COMMITS
from tests.compat.previous.build import released_build

MAIN = '\nif __name__ == "__main__":'
# It rewrote the stubs in a checkout, for `make`. No page offered it.
BUILD_SCRIPT = "quorumlog.proto.generate"
LIST_MODULES = """
import json, pkgutil, quorumlog
modules = pkgutil.walk_packages(quorumlog.__path__, "quorumlog.")
print(json.dumps({each.name: each.module_finder.find_spec(each.name).origin for each in modules}))
"""


def exported(source):
    for node in ast.parse(source).body:
        if isinstance(node, ast.Assign) and ast.unparse(node.targets[0]) == "__all__":
            yield from (each.value for each in ast.walk(node.value) if isinstance(each, ast.Constant))


@pytest.mark.slow
@pytest.mark.parametrize("commit", COMMITS)
def test_the_modules_of_a_release_keep_their_paths(commit):
    files = json.loads(released_build(commit).python("-c", LIST_MODULES))
    assert {"quorumlog.storage.log", "quorumlog.node.verify"} <= set(files)
    for module, file in files.items():
        source = Path(file).read_text()
        if "\n__all__" in source or source.startswith('"""Deprecated'):
            current = import_module(module)
            assert [name for name in exported(source) if not hasattr(current, name)] == [], module
        if MAIN in source and module != BUILD_SCRIPT:
            assert find_spec(module), module
            assert MAIN in Path(find_spec(module).origin).read_text(), module


@pytest.mark.parametrize("name", ["Store", "Index", "Segment", "Log"])
def test_the_classes_of_the_design_keep_their_paths(name):
    assert pkgutil.resolve_name(f"quorumlog.storage.{name.lower()}:{name}").__name__ == name
