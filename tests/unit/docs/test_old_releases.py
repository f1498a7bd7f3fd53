"""The manual describes this version. Remarks on older ones belong in docs/reference/compatibility.md."""

import re

from quorumlog.proto.release import RELEASE
from tests.support.docs.pages import DOCS, TOP, name_of, pages

ABOUT_RELEASES = {DOCS / "reference" / "compatibility.md", DOCS / "operate" / "upgrade.md"}
OTHERS = [TOP / name for name in ("CONTRIBUTING.md", "SECURITY.md", "examples/README.md")]
# A decision record may give an old release as its reason.
PAGES = [
    each for each in (*pages(), *OTHERS) if each not in ABOUT_RELEASES and each.parent.name != "decisions"
]
GUIDES = [page for page in PAGES if page.parent.name in ("start", "use", "operate")]
RELEASES = set(re.findall(r"(?m)^(?:##|\|) (\d+\.\d+\.\d+) ", (TOP / "CHANGELOG.md").read_text())) - {RELEASE}
OLD = re.compile(
    rf"(?<![\d.])(?:{'|'.join(map(re.escape, RELEASES))})(?!\.?\d)"
    r"|\b[Bb]elow\s+(?:feature\s+)?level\s+\d|\bfirst\s+release\b"
)
LEVEL = re.compile(r"\b[Ll]evels?\s+\d")


def found(pattern, text):
    """Return the matches in a page's text, without the marks of its links."""
    return pattern.findall(re.sub(r"\]\(.*?\)|\[", "", text))


def test_a_remark_is_recognized():
    text = f"Nodes before 0.1.0 or 0.8.0, below [feature level](a.md) 3, at 10.0.1.0 with {RELEASE}."
    assert found(OLD, text) == ["0.1.0", "0.8.0", "below feature level 3"]
    assert found(LEVEL, text) == ["level 3"]


def test_no_other_page_names_an_old_release():
    assert {name_of(page): names for page in PAGES if (names := found(OLD, page.read_text()))} == {}


def test_no_guide_names_a_feature_level():
    """A command in a code block may print the current level."""
    prose = {name_of(page): re.sub(r"(?ms)^```.*?^```", "", page.read_text()) for page in GUIDES}
    assert {name: levels for name, text in prose.items() if (levels := found(LEVEL, text))} == {}
