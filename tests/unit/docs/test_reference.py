"""The reference is complete, and what pages and code say of each other's files is true."""

import os
import re
from pathlib import Path

import pytest

import quorumlog.client
from tests.support.docs.addresses import addresses_in, exists
from tests.support.docs.pages import DOCS, TOP, name_of, pages

SOURCES = "proto|storage|raft|node|quorumlog|deploy|tools|tests|bench|docs|examples"
# Folders of an older layout, which a page must not name either.
MOVED = "client|command|embedded|backup|local|testing|machine"
PATH = re.compile(rf"`((?:{SOURCES}|{MOVED})/[\w./-]*(?:\.(?:py|md|proto|sh|yaml|json)|/))(?:::[\w:]+)?`")
CODE = ("proto", "storage", "raft", "node", "quorumlog", "deploy", "examples", "tools", "bench")
BUILD_OUTPUT = {"__pycache__", "node_modules", "target"}


def test_the_api_overview_lists_every_method_of_the_client_and_no_other():
    page = (DOCS / "reference" / "api" / "index.md").read_text()
    rows = [line.split("|") for line in page.splitlines() if line.startswith("| ")]
    listed = {name for row in rows for name in re.findall(r"`([a-z_]+)`", row[2])}
    members = [each for base in quorumlog.client.Client.__mro__ for each in vars(base).items()]
    calls = {name for name, member in members if callable(member) or isinstance(member, property)}
    assert listed == {name for name in calls if not name.startswith("_")}


def test_every_public_name_is_in_the_api_reference():
    text = "".join(page.read_text() for page in (DOCS / "reference" / "api").glob("*.md"))
    modules = re.findall(r"automodule:: (\S+)", text)
    missing = [
        name
        for name in quorumlog.client.__all__
        if not re.search(rf"[.`]{name}\b", text)
        and getattr(getattr(quorumlog.client, name), "__module__", "") not in modules
    ]
    assert missing == []


@pytest.mark.parametrize("page", [*pages(), TOP / "CONTRIBUTING.md"], ids=name_of)
def test_the_files_that_a_page_names_exist(page):
    named = PATH.findall(page.read_text())
    assert [path for path in named if not (TOP / path).exists() and "_build" not in path] == []


def code_files():
    yield from (TOP / name for name in ("Makefile", "pyproject.toml", "compose.yaml"))
    for top in CODE:
        for folder, below, names in os.walk(TOP / top):
            below[:] = set(below) - BUILD_OUTPUT
            yield from (Path(folder, name) for name in names)


def test_the_pages_that_code_deployment_files_and_examples_name_exist():
    texts = {name_of(file): file.read_text(errors="replace") for file in code_files()}
    named = {
        address: name for name, text in texts.items() if "docs/" in text for address in addresses_in(text)
    }
    assert "docs/reference/runbooks.md#quorumlognodedown" in named
    assert {address: name for address, name in named.items() if not exists(address)} == {}
