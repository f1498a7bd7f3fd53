"""The manual's shell blocks are safe to paste. tests/support/docs/paste_rules.py has the rules."""

import pytest

from tests.support.docs.page_run import SHELL
from tests.support.docs.pages import TOP, Block, blocks, pages
from tests.support.docs.paste_rules import violations

ENDLESS = "a loop may never end"
CLOSES = "it can close the reader's shell"
UNCHECKED = "it deletes or replaces data without a check"
CONTINUES = "it continues after a failure"


def test_every_shell_block_is_safe_to_paste():
    shell = [block for page in pages() for block in blocks(page) if block.language in SHELL]
    assert [f"{block.where}: {each}" for block in shell for each in violations(block)] == []


@pytest.mark.parametrize(
    ("text", "expected"),
    [
        ("until quorumlog health; do sleep 1; done", [ENDLESS]),
        ("until timeout 5 quorumlog health; do sleep 1; done", [ENDLESS]),
        ("timeout 60 sh -c 'until quorumlog health; do sleep 1; done'", []),
        ("$ rm -r var/n2", [UNCHECKED]),
        ("ssh n2 rm -r data", [UNCHECKED]),
        ("(\n set -e\n docker compose down --volumes\n quorumlog backup verify b\n)", [UNCHECKED]),
        ("quorumlog backup verify b\nrm -r data", [CONTINUES]),
        ("quorumlog restore b --to data; quorumlog serve", [CONTINUES]),
        ("$ quorumlog cluster remove n2 --yes\nremoved\n$ kill 7", [CONTINUES]),
        ("set -e\nquorumlog health", [CLOSES]),
        ("(\n set -e\n test -d b\n rm -r data\n) && echo done", [CLOSES, CONTINUES]),
        ("(\n set -e\n quorumlog backup verify b\n rm -r data\n)", []),
        ("quorumlog backup verify b &&\n rm -r data  # only then; never before", []),
    ],
)
def test_the_rules_tell_unsafe_blocks_from_safe_ones(text, expected):
    block = Block(TOP / "README.md", 1, "console" if text.startswith("$") else "sh", text)
    assert list(violations(block)) == expected
