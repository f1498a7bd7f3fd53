"""The pages that a release names to its users can still be opened. See tools/generate/forwarding.py."""

import shutil
import subprocess
import sys

import pytest

from tests.compat.previous import COMMITS
from tests.support.docs.addresses import addresses_in, exists
from tests.support.docs.pages import DOCS, TOP
from tools.generate.forwarding import MOVED

# The CLI's messages and help, the alerts, and the files that operators copy. Elsewhere, pages are named only
# in comments, whose readers have the manual of the same commit.
SHOWN_TO_USERS = ("command", "quorumlog/command", "compose.yaml", "deploy", ":!deploy/*.py")


@pytest.mark.slow
@pytest.mark.parametrize("commit", COMMITS)
def test_the_addresses_that_a_release_names_exist(commit):
    search = ["git", "grep", "-h", "docs/", commit, "--", *SHOWN_TO_USERS]
    named = addresses_in(subprocess.check_output(search, cwd=TOP, text=True))
    assert named
    assert sorted(address for address in named if not exists(address)) == []


@pytest.mark.long
def test_a_built_forwarding_page_redirects_and_keeps_its_anchors(tmp_path):
    source, built = tmp_path / "source", tmp_path / "html"
    for old, new in MOVED.items():
        for name in (old, new):
            (source / name).parent.mkdir(parents=True, exist_ok=True)
        shutil.copy(DOCS / f"{old}.md", source / f"{old}.md")
        (source / f"{new}.md").write_text("# Page\n")  # the whole manual would take a minute
    (source / "index.md").write_text("# Manual\n")
    subprocess.run([sys.executable, "-m", "sphinx", "-Q", "-c", DOCS, source, built], check=True)
    for old, new in MOVED.items():
        target = "../" * old.count("/") + f"{new}.html"
        assert f'location.replace("{target}" + location.hash)' in (built / f"{old}.html").read_text()
        assert "location.replace" not in (built / f"{new}.html").read_text()
    assert 'id="quorumlognodedown"' in (built / "runbooks.html").read_text()
