"""Copies the diagrams in the docstring of storage/format/__init__.py to docs/internals/storage-format.md."""

from __future__ import annotations

from quorumlog.storage import format as layout
from tools.generate import DOCS, Files, with_sections

PAGE = DOCS / "internals" / "storage-format.md"


def files() -> Files:
    """Yield the page with fresh diagrams."""
    text = layout.__doc__ or ""
    diagrams = text[text.index("Directory of a group:") :].rstrip()
    yield PAGE, with_sections(PAGE.read_text(), {"layouts": f"\n```text\n{diagrams}\n```\n\n"})
