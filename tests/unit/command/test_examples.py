"""The examples in the command's help, in its page and in the README are valid calls."""

from __future__ import annotations

import re
import shlex
from textwrap import indent

import pytest

from quorumlog.command.consume.printer import RecordFormat
from quorumlog.command.produce.line_formats import InputFormat
from quorumlog.command.shell.offset_range import parse_offset
from tests.support.command.running import parsed
from tests.support.docs.pages import TOP, blocks
from tools.generate.cli_page import COMMANDS

PAGES = ("README.md", "docs/reference/cli.md")


def calls(text: str) -> list[str]:
    """Return the calls of quorumlog in the indented lines of a text, without pipes and comments."""
    found = []
    for line in re.findall(r"^  +(.*\bquorumlog .*)$", text, re.MULTILINE):
        call = re.search(r"\bquorumlog ((?:'[^']*'|[^'|>&)#])*)", line)
        if call is not None:
            found.append(re.split(r"\s{3,}|\s*\\$", call[1])[0].strip())
    return found


# The page's blocks of text are copies of the help, which also has sentences that name a command.
BLOCKS = [block for page in PAGES for block in blocks(TOP / page) if block.language != "text"]
EXAMPLES = {
    *(call for each in COMMANDS.values() for call in calls(each.command.epilog or "")),
    *(call for block in BLOCKS for call in calls(indent(block.text, "  "))),
}


@pytest.mark.parametrize("call", sorted(each for each in EXAMPLES if not each.startswith("serve")))
def test_an_example_is_valid(call: str, monkeypatch: pytest.MonkeyPatch) -> None:
    options = parsed(shlex.split(call), monkeypatch)
    if isinstance(getattr(options, "offset", None), str):
        parse_offset(options.offset)
    form = getattr(options, "format", None)
    if form not in (None, "text", "json", "csv"):
        (InputFormat if hasattr(options, "acks") else RecordFormat)(form)


def test_there_are_examples() -> None:
    assert len(EXAMPLES) > 40
    assert "consume orders -e -f '%T %p/%o %k %v\\n'" in EXAMPLES
