"""The guides describe this version. Remarks on other ones belong in docs/reference/compatibility.md."""

import re

from tests.support.docs.pages import DOCS, name_of, pages

GUIDES = [page for page in pages() if page.parent.name in ("start", "use", "operate")]
COMPATIBILITY = (DOCS / "reference" / "compatibility.md").read_text()
RELEASES = re.findall(r"^\| `[0-9a-f]+` \| ([\d.]+)", COMPATIBILITY, re.MULTILINE)
REMARK = re.compile(rf"(?<![\d.])(?:{'|'.join(map(re.escape, RELEASES))})(?!\.?\d)|\b[Ll]evels?\s+\d")


def remarks(text):
    """Return the releases and feature levels that the prose names. A command may print the current level."""
    return REMARK.findall(re.sub(r"(?ms)^```.*?^```|\]\(.*?\)", "", text))


def test_a_remark_is_recognized():
    text = "Nodes before 0.4.0. Use [feature level](a.md) 3 at 10.0.1.0."
    assert remarks(text) == ["0.4.0", "level 3"]


def test_no_guide_names_an_old_release_or_a_feature_level():
    assert {name_of(page): found for page in GUIDES if (found := remarks(page.read_text()))} == {}
