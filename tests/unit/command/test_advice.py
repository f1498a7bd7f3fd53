"""Settings that the command's advice names exist in the table of the configuration."""

from __future__ import annotations

import ast
import re
from pathlib import Path

import pytest

from quorumlog.node.config.settings import SETTINGS
from tests.support.docs.pages import TOP

SECTIONS = sorted({key.partition(".")[0] for key in SETTINGS if "." in key})
KEY = re.compile(rf"(?<![\w./-])(?:{'|'.join(SECTIONS)})\.[a-z_]+\b(?![.(/:])")
REPLICATED = {"log.sync", "log.time", "tiering.bucket", "tiering.former_buckets"}
FILES = sorted([*(TOP / "quorumlog/command").rglob("*.py"), *(TOP / "quorumlog/client").glob("*.py")])


def named_in(path: Path) -> set[str]:
    """Return the settings in the strings of a module, without its docstrings."""
    tree = ast.parse(path.read_text())
    documentation = {id(node.value) for node in ast.walk(tree) if isinstance(node, ast.Expr)}
    strings = [
        node.value
        for node in ast.walk(tree)
        if isinstance(node, ast.Constant) and isinstance(node.value, str) and id(node) not in documentation
    ]
    return {key for text in strings for key in KEY.findall(text)}


@pytest.mark.parametrize("path", FILES, ids=lambda path: str(path.relative_to(TOP)))
def test_settings_in_messages_exist(path: Path) -> None:
    assert named_in(path) <= SETTINGS.keys() | REPLICATED


def test_settings_in_messages_are_found() -> None:
    found = named_in(TOP / "quorumlog/command/doctor/checkup.py")
    assert {"client.advertised", "http.advertised", "log.retention_bytes"} <= found
