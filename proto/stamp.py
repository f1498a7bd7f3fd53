"""A stamp numbers a command of the log. Group ids and the fences of assignments are stamps."""

from typing import Final

BITS: Final = 12  # the low bits number the commands within an entry


def raft_index_of(stamp: int) -> int:
    """Return the Raft index of the entry that has the command."""
    return stamp >> BITS
