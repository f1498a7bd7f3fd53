"""What a partition's next owner must know besides the committed offset. It is the commit's metadata. No I/O.

    sought:STAMP                               the leader has reset the offset
    sought:0 began:INDEX skipped:FIRST-AFTER   a member's commit; either of the last two may be missing

A member's notes begin like the leader's, because a reset replaces no other metadata.
"""

from __future__ import annotations

import re
from typing import Final, NamedTuple

from quorumlog.proto.protocol import SOUGHT

_NOTES: Final = re.compile(f"{SOUGHT}([0-9]+)(?: began:([0-9]+))?(?: skipped:([0-9]+)-([0-9]+))?")


class OffsetNotes(NamedTuple):
    """The notes of one committed offset. A field that is 0 or empty is absent."""

    sought_at: int = 0  # the stamp of a reset
    began: int = 0  # see Cursor.began
    skipped: range = range(
        0
    )  # offsets without records that the group has passed, but its offset store has not

    @classmethod
    def parse(cls, metadata: str) -> OffsetNotes:
        """Return the notes in an offset's metadata. An application's own metadata has none."""
        if (found := _NOTES.fullmatch(metadata)) is None:
            return cls()
        sought_at, began, first, after = map(int, found.groups("0"))
        return cls(sought_at, began, range(first, after))


def metadata_of(began: int, skipped: range | None) -> str:
    """Return the metadata for a member's commit, which is usually empty."""
    notes = f" began:{began}" if began else ""
    notes += f" skipped:{skipped.start}-{skipped.stop}" if skipped else ""
    return notes and f"{SOUGHT}0{notes}"
