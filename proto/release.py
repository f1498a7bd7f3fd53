"""Which releases work together: clients and nodes work with the release before and after their own.

Each side names its release in the handshake, and refuses the other side if that is too old. So the newer side
decides, and no code needs a fallback for an older release than OLDEST_RELEASE.
"""

from __future__ import annotations

import re
from functools import lru_cache
from typing import Final

RELEASE: Final = (
    "0.10.0"  # as in pyproject.toml; a frozen application has no package metadata to read it from
)
OLDEST_RELEASE: Final = "0.9.0"

_MAJOR_MINOR: Final = re.compile(r"(\d{1,9})\.(\d{1,9})")
_SHOWN_MAX: Final = 40  # characters of the other side's text in a message


def why_too_old(who: str, release: str) -> str | None:
    """Return why this release refuses `who`, which names its own as `release`. None: they work together."""
    if _number(release) >= _number(OLDEST_RELEASE):
        return None
    shown = release[:_SHOWN_MAX]
    return too_old(who, shown if shown and shown.isprintable() else repr(shown))


def too_old(who: str, release: str) -> str:
    """Return the message for a client or node that is known to be too old."""
    return (
        f"{who} runs quorumlog {release}, but {RELEASE} works only with {OLDEST_RELEASE} or later: "
        f"upgrade {who}"
    )


@lru_cache(maxsize=8)  # a node checks every gRPC call of a Python client
def _number(release: str) -> tuple[int, ...]:
    """Return the major and minor version. Text without them sorts before every release."""
    found = _MAJOR_MINOR.match(release)
    return tuple(map(int, found.groups())) if found else ()
