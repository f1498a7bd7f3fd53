"""Finds the addresses of the manual's pages in other files, and checks where they lead."""

from __future__ import annotations

import re

from tests.support.docs.pages import TOP

# Not the end of another path or of a URL, such as tests/unit/docs/ or another project's manual.
_ADDRESS = re.compile(r"(?<![\w-])(?<!\w/)docs/(?!_build)[\w/-]+(?:\.\w+)?(?:#[\w-]+)?")


def addresses_in(text: str) -> set[str]:
    """Return the paths under docs/ that a text names, with their anchors."""
    return set(_ADDRESS.findall(text))


def exists(address: str) -> bool:
    """Return whether the checkout has the file or folder, and a heading for the anchor."""
    path, _, anchor = address.partition("#")
    if not (TOP / path).exists():
        return False
    if not anchor:
        return True
    headings = re.findall(r"^#+ (.*)", (TOP / path).read_text(), re.MULTILINE)
    return anchor in {re.sub(r"[^\w -]", "", each.lower()).replace(" ", "-") for each in headings}
