"""`make check` fails for a module that nothing imports."""

import pytest

from tools import lint
from tools.unused_modules import unused_modules

PROJECT = """
[project.scripts]
quorumlog = "quorumlog.cli:main"
[project.entry-points.pytest11]
quorumlog = "quorumlog.plugin"
[tool.setuptools.package-dir]
"quorumlog" = "quorumlog"
"quorumlog.node" = "node"
[tool.setuptools.package-data]
"quorumlog.page" = ["*.html"]
"""
EMPTY = ("__init__", "__main__", "cli", "plugin", "page/__init__")
REPORT = "node/left.py: nothing imports this module: delete it"


@pytest.fixture
def write(tmp_path):
    """Make a project in which only node/left.py is unused, and return a function that adds a file."""

    def write(name, text):
        (tmp_path / name).parent.mkdir(parents=True, exist_ok=True)
        (tmp_path / name).write_text(text)

    write("pyproject.toml", PROJECT)
    for name in (*(f"quorumlog/{each}.py" for each in EMPTY), "node/left.py"):
        write(name, "")
    (tmp_path / "quorumlog" / "node").symlink_to("../node")
    return write


@pytest.mark.parametrize(
    ("name", "text"),
    [
        ("quorumlog/cli.py", "import quorumlog.node.left"),
        ("quorumlog/plugin.py", "def later():\n    from quorumlog.node import left"),
        ("quorumlog/__main__.py", "from .node.left import name"),
        ("quorumlog/cli.py", "child('quorumlog.node.left')"),
        ("quorumlog/cli.py", "child(f'{__package__}.node.left')"),
        ("quorumlog/cli.py", "Entry('node.left:command')"),
        ("docs/use/page.md", "from quorumlog.node import (\n    other,\n    left,\n)"),
        ("tools/generate.py", "from quorumlog.node.left import name"),
    ],
)
def test_each_real_use_counts(write, tmp_path, name, text):
    assert list(unused_modules(tmp_path)) == [REPORT]
    write(name, text)
    assert list(unused_modules(tmp_path)) == []


def test_tests_comments_and_unused_modules_do_not_count(write, tmp_path):
    write("tests/test_left.py", "import quorumlog.node.left")
    write("quorumlog/cli.py", '"""See quorumlog.node.left."""\n# import quorumlog.node.left')
    write("node/left.py", "from . import right")
    write("node/right.py", "from . import left")
    assert list(unused_modules(tmp_path)) == [REPORT, REPORT.replace("left", "right")]


def test_the_lint_step_fails_for_it(write, tmp_path, monkeypatch, capsys):
    monkeypatch.setattr(lint, "ROOT", tmp_path)
    assert (lint.main(), capsys.readouterr().out) == (1, REPORT + "\n")
