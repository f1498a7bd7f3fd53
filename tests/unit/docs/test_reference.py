"""The reference is complete, and the files that pages name exist."""

import re

import pytest

import quorumlog.client
from quorumlog.node.config.settings import SETTINGS
from tests.support.docs.pages import DOCS, TOP, name_of, pages
from tools.generate.cli_help import COMMANDS

SOURCES = "proto|storage|raft|node|quorumlog|deploy|tools|tests|bench|docs|examples"
# Folders of an older layout, which a page must not name either.
MOVED = "client|command|embedded|backup|local|testing|machine"
PATH = re.compile(rf"`((?:{SOURCES}|{MOVED})/[\w./-]*(?:\.(?:py|md|proto|sh|yaml|json)|/))(?:::[\w:]+)?`")


def test_every_public_name_is_in_the_api_reference():
    text = "".join(page.read_text() for page in (DOCS / "api").glob("*.md"))
    modules = re.findall(r"automodule:: (\S+)", text)
    missing = [
        name
        for name in quorumlog.client.__all__
        if not re.search(rf"[.`]{name}\b", text)
        and getattr(getattr(quorumlog.client, name), "__module__", "") not in modules
    ]
    assert missing == []


def test_every_command_has_a_row():
    rows = re.findall(r"^\| `(quorumlog .*)", (DOCS / "cli.md").read_text(), re.MULTILINE)
    named = [set(re.findall(r"[\w-]+", row)) for row in rows]
    assert [words for words in COMMANDS if not any(row >= set(words.split()) for row in named)] == []


def test_every_setting_and_port_has_a_row():
    text = (DOCS / "configuration.md").read_text()
    assert [key for key in [*SETTINGS, "log.sync"] if f"`{key}`" not in text] == []
    ports = text.partition("## Ports")[2]
    assert [key for key in SETTINGS if key.endswith(".listen") and f"| `{key}` |" not in ports] == []


@pytest.mark.parametrize("page", [*pages(), TOP / "CONTRIBUTING.md"], ids=name_of)
def test_the_files_that_a_page_names_exist(page):
    named = PATH.findall(page.read_text())
    assert [path for path in named if not (TOP / path).exists() and "_build" not in path] == []
