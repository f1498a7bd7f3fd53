"""The checks of code blocks that run nothing. tests/system/docs runs the blocks."""

import argparse
import json
import re
from collections.abc import Mapping
from pathlib import Path

import pytest
import yaml

from quorumlog.command.shell import profiles
from quorumlog.node.config.node_config import add_flags, build, gather
from quorumlog.node.security import grants
from tests.support.docs.page_run import SHELL
from tests.support.docs.pages import blocks, indented_blocks, name_of, pages

READ = ("toml", "yaml", "json")
SHOWN = ("text", "html")  # drawings, bytes, protocols; tests/system/browser runs the web page
LANGUAGES = ("python", *SHELL, *READ, *SHOWN)

# Blocks that are not run, by page; each says why. Keep them few.
NOT_RUN: Mapping[str, int] = {
    "README.md": 4,
    "docs/reference/cli.md": 2,
    "docs/operate/backup.md": 3,
    "docs/operate/compose.md": 15,  # tests/cluster/compose runs them on Docker
    "docs/operate/hosts.md": 7,  # tests/system/systemd/test_hosts.py runs all of them
    "docs/operate/kubernetes.md": 9,  # tests/system/kubernetes/test_pods.py runs most of them
    "docs/use/languages.md": 6,  # tests/system/languages/test_languages.py runs all of them
    "docs/operate/tiered-storage.md": 2,
    "docs/reference/operations.md": 4,
    "docs/reference/performance.md": 1,
    "docs/operate/secure.md": 1,
    "docs/reference/security.md": 2,  # grants need TLS
    "docs/reference/kafka.md": 1,
    "docs/internals/testing.md": 2,
}


@pytest.mark.parametrize("page", pages(), ids=name_of)
def test_every_block_says_what_it_is(page: Path) -> None:
    assert not indented_blocks(page), "fence these blocks, so that they have a language"
    for block in blocks(page):
        assert block.language in LANGUAGES, f"{block.where}: one of {LANGUAGES}, please"


def test_what_is_not_run_stays_few_and_says_why() -> None:
    left: dict[str, int] = {}
    for page in pages():
        for block in blocks(page):
            if block.kind == "not run":
                assert len(block.argument) > 10, f"{block.where}: say why"
                left[name_of(page)] = left.get(name_of(page), 0) + 1
    assert left == NOT_RUN


@pytest.mark.parametrize(
    "block",
    [each for page in pages() for each in blocks(page) if each.language in READ and each.kind != "not run"],
    ids=lambda block: block.where,
)
def test_a_file_that_a_page_shows_can_be_read(block, tmp_path):
    if block.language == "toml":
        assert read_toml(block.text, tmp_path / "shown.toml")
    elif block.language == "yaml":
        assert yaml.safe_load(block.text)
    else:
        assert json.loads(block.text.replace(", ...", ""))


def read_toml(text, file):
    for name in re.findall(r"/etc/quorumlog/([\w.-]+)", text):  # such files have to exist
        (file.parent / name).touch()
    file.write_text(text.replace("/etc/quorumlog", str(file.parent)))
    if "[[grant]]" in text:
        return grants.load(file)
    if "[profile." in text:
        return profiles.parse_profiles(text.encode()).by_name
    add_flags(parser := argparse.ArgumentParser())
    return build(gather(parser.parse_args(["--config", str(file)]), {}))
